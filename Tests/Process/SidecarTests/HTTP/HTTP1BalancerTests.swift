import Identity
import Primitives
import SeededInput
import SidecarProtocol
import Testing

@testable import Sidecar

@Suite("Balancing of HTTP/1 requests")
struct HTTP1BalancerTests {
    private static let get = "GET /é HTTP/1.1\r\nhost:  h\r\n\r\n"
    private static let post =
        "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1;a\r\nx\r\n0\r\nT: 1\r\n\r\n"
    private static let ok = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 Fine\r\ncontent-length: 2\r\n\r\nhi"

    @Test("pipelined requests go to the instances in turn, unchanged and one at a time")
    func turns() {
        let harness = WorkerHarness(instances: [1, 2, 3])
        let requests = [Self.get, Self.post, Self.get, Self.post]
        harness.write(requests.joined().utf8, on: 1)
        for (request, stream) in zip(requests, [2, 4, 6, 2] as [UInt32]) {
            #expect(harness.takeText(of: stream) == request && harness.output.isEmpty)
            for byte in Self.ok.utf8 { harness.write([byte], on: stream) }
            #expect(harness.takeText(of: 1) == Self.ok)
        }
        #expect(harness.instances == [2: 1, 4: 2, 6: 3] && harness.finish())
    }

    @Test("an unanswered GET is sent to another instance, once")
    func retry() {
        let harness = WorkerHarness(instances: [1, 2, 3])
        harness.write(Self.get.utf8, on: 1)
        harness.deliver(.end(2))
        #expect(harness.takeText(of: 4) == Self.get && !harness.ended.contains(1))
        harness.deliver(.reset(4, .workloadReset))
        #expect(harness.instances == [2: 1, 4: 2] && harness.resets.contains(1) && harness.finish())
    }

    @Test(
        "a request that may have had an effect, or part of a response, is never sent again",
        arguments: [
            (post, ""), ("DELETE / HTTP/1.1\r\n\r\n", ""),
            ("GET / HTTP/1.1\r\nContent-Length: 1\r\n\r\nx", ""), (get, "H"),
        ])
    func noRetry(request: String, response: String) {
        let harness = WorkerHarness(instances: [1, 2])
        for byte in request.utf8 { harness.write([byte], on: 1) }
        harness.write(response.utf8, on: 2)
        harness.deliver(.reset(2, .workloadReset))
        #expect(
            harness.instances.count == 1 && harness.resets.contains(1) && harness.takeText(of: 1) == response)
    }

    @Test("only a GET leaves a host that stops responding", arguments: [get, post])
    func unresponsive(request: String) {
        let harness = WorkerHarness(instances: [1, 2])
        harness.write(request.utf8, on: 1)
        harness.route([2], unresponsive: [1])
        #expect(harness.takeText(of: 4) == (request == Self.get ? request : ""))
    }

    @Test("a leaving instance answers its last request, and the next one waits for the successor")
    func replacement() {
        let harness = WorkerHarness(instances: [1])
        harness.write(Self.post.utf8, on: 1)
        harness.route([])
        #expect(harness.ended.isEmpty)
        harness.write(Self.ok.utf8, on: 2)
        harness.wait(seconds: 30)
        harness.write(Self.post.utf8, on: 1)
        #expect(harness.ended == [2] && harness.instances[4] == 0 && harness.takeText(of: 4) == Self.post)
    }

    @Test("a spare connection ends after a second, because its client cannot avoid its idle timeout")
    func staleConnection() {
        let harness = WorkerHarness(instances: [1, 2])
        for stream in [2, 4, 6] as [UInt32] {
            harness.write(Self.post.utf8, on: 1)
            harness.write(Self.ok.utf8, on: stream)
            harness.wait(seconds: 1)
        }
        #expect(harness.instances == [2: 1, 4: 2, 6: 1] && harness.ended == [2, 4])
    }

    @Test(
        "many connections hold one upstream each, evenly spread, and a single busy one still visits every instance"
    )
    func connectionCount() {
        let harness = WorkerHarness(instances: [1, 2, 3])
        let callers: [UInt32] = (0..<18).map { 2 * $0 + 1 }
        for caller in callers.dropFirst() { harness.command(.balance(caller, route: 1)) }
        func exchange(on caller: UInt32) -> UInt64? {
            harness.write(Self.get.utf8, on: caller)
            guard let upstream = harness.output.keys.first(where: { $0 % 2 == 0 }) else { return nil }
            harness.write(Self.ok.utf8, on: upstream)
            harness.output = [:]
            return harness.instances[upstream]
        }
        for _ in 0..<50 { for caller in callers { _ = exchange(on: caller) } }
        #expect(
            harness.instances.count == 18
                && [1, 2, 3].allSatisfy { link in harness.instances.count { $1 == link } == 6 })
        #expect(Set((0..<600).map { _ in exchange(on: 1) }) == [1, 2, 3])
        #expect(harness.instances.count - harness.ended.count == 18 && harness.ended.count < 10)
        for caller in callers.dropFirst() { harness.deliver(.reset(caller, .workloadReset)) }
        #expect(harness.finish())
    }

    @Test("the program's idle timeout still ends the caller's connection")
    func idleTimeout() {
        let harness = WorkerHarness(instances: [1])
        harness.write(Self.get.utf8, on: 1)
        harness.write(Self.ok.utf8, on: 2)
        harness.deliver(.end(2))
        harness.wait(seconds: 2)
        #expect(harness.ended == [1, 2] && harness.reports.contains(.released(1)))
    }

    @Test("damaged requests and responses pass unchanged, and leave nothing behind")
    func mutations() throws {
        let property: Mutations.Property = (
            "balanced",
            { bytes in
                let (requests, responses) = (WorkerHarness(instances: [1]), WorkerHarness(instances: [1]))
                requests.write([UInt8(ascii: "G")] + bytes, on: 1)
                precondition(
                    bytes.starts(with: requests.output[2, default: []].dropFirst()) && requests.finish())
                responses.write(Self.get.utf8, on: 1)
                responses.write(bytes, on: 2)
                precondition(bytes.starts(with: responses.output[1] ?? []) && responses.finish())
            }
        )
        let seeds: [String] = [String(Self.get.dropFirst()), "ET" + Self.post.dropFirst(4), Self.ok]
        try Mutations.check(
            "balanced", of: [property], from: seeds.map { Array($0.utf8) }, rounds: Mutations.rounds / 20)
    }
}
