import NIOCore
import NIOHPACK
import NIOHTTP2
import Primitives
import SeededInput
import SidecarProtocol
import Testing

@testable import Sidecar

/// An HTTP/2 client on stream 1 of a harness, or a server on another. It never widens a stream's window.
private final class Peer {
    let codec: InMemoryHTTP2Codec
    private(set) var fields: [HTTP2StreamID: HPACKHeaders] = [:]
    private(set) var bodies: [HTTP2StreamID: Int] = [:]
    private(set) var resets: [HTTP2StreamID: HTTP2ErrorCode] = [:]
    private(set) var written: [UInt8] = []
    /// The stream limits that the other end has announced, and the pings or their answers that have arrived.
    private(set) var limits: [Int] = []
    private(set) var pings: [HTTP2PingData] = []
    private let harness: WorkerHarness
    private let id: UInt32

    init(_ harness: WorkerHarness, _ id: UInt32, limit: Int? = nil) {
        (self.harness, self.id, codec) = (harness, id, InMemoryHTTP2Codec(id == 1 ? .client : .server))
        if let limit { codec.sendStreamLimitSetting(limit, patchesInitialSettings: true) }
        exchange()
    }

    deinit { codec.close() }

    func exchange() {
        repeat {
            harness.output.removeValue(forKey: id)?.withUnsafeBytes(codec.receive)
            written += codec.output.readableBytesView
            harness.write(codec.output.readableBytesView, on: id)
            codec.output.clear()
        } while harness.output[id] != nil
        let isFirst = limits.isEmpty
        defer {
            if isFirst, !limits.isEmpty {
                codec.widenConnectionWindow()
                exchange()
            }
        }
        for case .received(let frame) in codec.events {
            switch frame.payload {
            case .settings(.settings(let settings)):
                limits += settings.last { $0.parameter == .maxConcurrentStreams }.map { [$0.value] } ?? []
            case .ping(let data, _): pings.append(data)
            case .headers(let content): fields[frame.streamID, default: [:]].add(contentsOf: content.headers)
            case .data(let content): bodies[frame.streamID, default: 0] += content.data.readableBytes
            case .rstStream(let code): resets[frame.streamID] = code
            default: break
            }
        }
        codec.events = []
    }

    func send(_ headers: HPACKHeaders, bytes: Int = 5, isEnd: Bool = false, on stream: HTTP2StreamID) {
        codec.send(.headers(.init(headers: headers)), on: stream)
        codec.send(data: ByteBuffer(repeating: 0, count: bytes), isEnd: isEnd, on: stream)
        codec.flush()
        exchange()
    }

    func call(_ path: String, authority: String = "h", bytes: Int = 5, on stream: HTTP2StreamID) {
        if limits.isEmpty { exchange() }
        let headers: HPACKHeaders = [
            ":method": "POST", ":scheme": "http", ":path": path, ":authority": authority,
            "content-type": "application/grpc",
            "mesh-caller": "forged", "mesh_caller": "forged",
        ]
        send(headers, bytes: bytes, isEnd: true, on: stream)
    }

    func status(of stream: HTTP2StreamID) -> String? {
        exchange()
        return fields[stream]?.first(name: "grpc-status")
    }
}

@Suite("HTTP/2 connections")
struct HTTP2RelayTests {
    @Test(
        "the program gets only allowed calls, with the real caller, and a withdrawn rule ends only its calls")
    func rules() {
        let harness = WorkerHarness(rules: ["POST /a/*", "POST /b/*"])
        let (client, server) = (Peer(harness, 1), Peer(harness, 3))
        for (index, path) in ["/a/x", "/b/x", "/c/x", "/a/../c"].enumerated() {
            client.call(path, on: HTTP2StreamID(2 * index + 1))
        }
        client.call("/a/x", authority: "h/c?", on: 9)
        server.exchange()
        #expect(
            server.fields.count == 2
                && server.fields[1]?.filter { $0.name.hasPrefix("mesh") }.map(\.value) == ["a/b"])
        server.send([":status": "200"], on: 1)
        harness.grant(["POST /b/*"])
        server.exchange()
        #expect(
            [1, 3, 5, 7, 9].map(client.status) == ["7", nil, "7", "13", "13"] && server.resets == [1: .cancel]
        )
        harness.deliver(.reset(3, .workloadReset))
        #expect(client.status(of: 3) == "14" && harness.ended.contains(1) && harness.finish())
    }

    @Test("a program that answers in HTTP/1 gets no byte of a request")
    func wrongVersion() {
        let harness = WorkerHarness(rules: ["POST /*"])
        let client = Peer(harness, 1)
        let preface = harness.output[3]
        client.call("/a", on: 1)
        harness.write("HTTP/1.1 400 Bad Request\r\n\r\n".utf8, on: 3)
        #expect(client.status(of: 1) == "14" && harness.output[3] == preface)
    }

    @Test("headers that need several frames pass, also after the reset of a call that never started")
    func adaptedFrames() {
        let harness = WorkerHarness(rules: ["POST /*"])
        let (client, server) = (Peer(harness, 1), Peer(harness, 3))
        for byte in [0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 8] as [UInt8] { harness.write([byte], on: 1) }
        let path = "/" + String(repeating: "X", count: 40_000)
        client.call(path, on: 3)
        server.exchange()
        #expect(server.fields[1]?[":path"] == [path])
    }

    @Test(
        "a client gets no settings before the program has sent its own, and then the program's limit",
        arguments: [2, 3] as [UInt32])
    func limit(upstream: UInt32) {
        let harness = upstream == 2 ? WorkerHarness(instances: [1]) : WorkerHarness(rules: ["POST /*"])
        let client = Peer(harness, 1)
        #expect(client.limits == [])
        let server = Peer(harness, upstream, limit: 250)
        client.exchange()
        server.codec.sendStreamLimitSetting(7, patchesInitialSettings: false)
        server.exchange()
        client.exchange()
        #expect(client.limits == [250, 7] && harness.finish())
    }

    @Test("a new connection leaves an instance that sends no settings", arguments: [false, true])
    func silentInstance(hasRequest: Bool) {
        let harness = WorkerHarness(instances: [1, 2])
        let client = Peer(harness, 1)
        if hasRequest { client.call("/a", on: 1) }
        harness.wait(seconds: 1)
        let server = Peer(harness, 4, limit: 9)
        client.exchange()
        if !hasRequest { client.call("/a", on: 1) }
        server.exchange()
        #expect(harness.instances.count == 2 && harness.instances[2] != harness.instances[4])
        #expect(client.limits == [9] && server.fields[1]?[":path"] == ["/a"])
    }

    @Test("a server's complaint about pings reaches the client", arguments: [2, 3] as [UInt32])
    func complaint(upstream: UInt32) {
        let harness = upstream == 2 ? WorkerHarness(instances: [1]) : WorkerHarness(rules: ["POST /*"])
        let (client, server) = (Peer(harness, 1), Peer(harness, upstream))
        client.exchange()
        server.codec.sendGoAway(lastStream: 0, .enhanceYourCalm, reason: ByteBuffer(string: "too_many_pings"))
        server.exchange()
        #expect(harness.takeText(of: 1).contains("\u{B}too_many_pings"))
    }

    @Test("a client whose program never speaks is reset without settings", arguments: [2, 3] as [UInt32])
    func missingProgram(upstream: UInt32) {
        let harness = upstream == 2 ? WorkerHarness(instances: [1]) : WorkerHarness(rules: ["POST /*"])
        let client = Peer(harness, 1)
        harness.deliver(.reset(upstream, .workloadRefused))
        client.exchange()
        #expect(client.limits == [] && harness.resets.contains(1) && harness.finish())
    }

    @Test(
        "a request beyond the program's limit ends at its deadline, with a report",
        arguments: [2, 3] as [UInt32])
    func deadline(upstream: UInt32) {
        let harness = upstream == 2 ? WorkerHarness(instances: [1]) : WorkerHarness(rules: ["POST /*"])
        let client = Peer(harness, 1)
        for stream in [1, 3] as [HTTP2StreamID] { client.call("/a", on: stream) }
        let server = Peer(harness, upstream, limit: 1)
        harness.wait(seconds: 9)
        #expect(client.status(of: 3) == nil)
        harness.wait(seconds: 1)
        #expect(client.status(of: 3) == "14" && client.status(of: 1) == nil && server.fields.count == 1)
        #expect(harness.reports.count { if case .expired(_, "POST /a", _) = $0 { true } else { false } } == 1)
    }

    @Test("a ping is answered only by a program that is alive", arguments: [2, 3] as [UInt32])
    func pings(upstream: UInt32) {
        let harness = upstream == 2 ? WorkerHarness(instances: [1]) : WorkerHarness(rules: ["POST /*"])
        let (client, server) = (Peer(harness, 1), Peer(harness, upstream))
        func ping(_ number: UInt64) {
            client.codec.sendPing(HTTP2PingData(withInteger: number), isAck: false)
            client.exchange()
            server.exchange()
        }
        client.call("/watch", on: 1)
        server.exchange()
        server.send([":status": "200"], on: 1)
        ping(1)
        #expect(
            client.pings.map(\.integer) == [1] && server.pings == [],
            "recent data shows that the program is alive")
        harness.wait(seconds: 1)
        ping(2)
        #expect(client.pings.count == 1 && server.pings.count == 1)
        server.codec.sendPing(server.pings[0], isAck: true)
        server.exchange()
        client.exchange()
        #expect(client.pings.map(\.integer) == [1, 2])
    }

    @Test("a stalled stream is held back at its sender, and the others continue")
    func flowControl() {
        let harness = WorkerHarness(rules: ["POST /*"])
        let (client, server) = (Peer(harness, 1), Peer(harness, 3))
        client.call("/large", bytes: 8 << 20, on: 1)
        client.call("/small", on: 3)
        server.exchange()
        #expect(client.written.count < 2 << 20 && server.bodies == [1: 65_535, 3: 5])
    }

    @Test(
        "a call is sent again only if the program states that it hasn't processed it",
        arguments: ["refused", "goaway", "error", "lost", "large"])
    func retries(cause: String) {
        let harness = WorkerHarness(instances: [1, 2, 3])
        let (client, first) = (Peer(harness, 1), Peer(harness, 2))
        client.call("/a", bytes: cause == "large" ? 70_000 : 5, on: 1)
        first.exchange()
        switch cause {
        case "refused", "large": first.codec.send(.rstStream(.refusedStream), on: 1)
        case "goaway", "error":
            first.codec.sendGoAway(lastStream: .rootStream, cause == "error" ? .enhanceYourCalm : .noError)
        default: harness.deliver(.end(2))
        }
        first.exchange()
        guard cause == "refused" || cause == "goaway" else {
            return #expect(
                harness.instances.count == 1 && client.status(of: 1) == (cause == "large" ? nil : "14"))
        }
        let second = Peer(harness, 4)
        second.codec.send(.rstStream(.refusedStream), on: 1)
        second.exchange()
        client.exchange()
        #expect(
            second.bodies == [1: 5] && client.resets == [1: .refusedStream]
                && harness.instances == [2: 1, 4: 2])
    }

    @Test(
        "no damage to either side's frames crashes the process, passes a denied call, or leaves state behind")
    func mutations() throws {
        let harness = WorkerHarness(rules: ["POST /a/*"])
        let (client, server) = (Peer(harness, 1), Peer(harness, 3))
        for (index, path) in ["/a/x", "/b/x", "/a/y"].enumerated() {
            client.call(path, on: HTTP2StreamID(2 * index + 1))
        }
        server.exchange()
        let (requests, preface) = (client.written, server.written)
        server.send([":status": "200"], on: 1)
        server.codec.send(.headers(.init(headers: ["grpc-status": "0"], endStream: true)), on: 1)
        server.codec.send(.rstStream(.refusedStream), on: 3)
        server.codec.sendGoAway(lastStream: 1, .noError)
        server.exchange()
        let property: Mutations.Property = (
            "frames",
            { bytes in
                let callee = WorkerHarness(rules: ["POST /a/*"])
                callee.write(requests.prefix(24), on: 1)
                let program = Peer(callee, 3)
                callee.write(bytes, on: 1)
                program.exchange()
                precondition(
                    program.fields.values.allSatisfy {
                        $0[":path"][0].utf8.starts(with: "/a/".utf8) && $0["mesh-caller"] == ["a/b"]
                    })
                let caller = WorkerHarness(instances: [1])
                caller.write(requests, on: 1)
                caller.write(preface, on: 2)
                caller.write(bytes, on: 2)
                precondition(callee.finish() && caller.finish())
            }
        )
        let seeds = [Array(requests.dropFirst(24)), Array(server.written.dropFirst(preface.count))]
        try Mutations.check("frames", of: [property], from: seeds, rounds: Mutations.rounds / 50)
    }
}
