import Glibc
import Sidecar
import SidecarLogic
import Testing

/// How far the sidecar trusts a stack that an attacker has taken over.
@Suite(
    "A user-space stack that violates the protocol", .serialized,
    .enabled(if: World.isPermitted, "needs user namespaces"))
struct LyingStackTests {
    private func begin(
        _ lie: String, _ prepare: @escaping @Sendable (UserSpaceStackClient) -> Void = { _ in }
    ) throws -> (bench: ClientBench, path: String) {
        let path = World.temporaryDirectory() + "/" + lie
        symlink(World.directory + "/liar.py", path)
        let bench = try ClientBench(executable: path)
        bench.perform(prepare)
        // A frame, so that it starts.
        bench.world.start("raw_hex 5255c61200010200000000010800")
        return (bench, path)
    }

    private func end(_ bench: ClientBench, _ path: String) {
        bench.stop()
        unlink(path)
        rmdir(String(path[..<path.lastIndex(of: "/")!]))
    }

    @Test(
        "a stack that sends an invalid message is ended, and the message isn't passed on",
        arguments: [
            "version", "nonsense", "command", "foreign-source", "outside", "own-address", "egress-inside",
            "unasked-flow", "stray-descriptor",
        ])
    func liesAtOnce(lie: String) throws {
        let (bench, path) = try begin(lie)
        defer { end(bench, path) }
        let first = bench.next { Optional($0) }
        guard case .ended(let reason)? = first else {
            Issue.record("\(lie): \(String(describing: first))")
            return
        }
        #expect(reason != "control socket closed")
    }

    @Test(
        "a stack may open flows without asking only from its workload to a served address",
        arguments: ["unserved-flow", "served-flow-of-another", "no-descriptor"])
    func liesWhereServed(lie: String) throws {
        let (bench, path) = try begin(lie) { $0.preauthorizeConnections(to: StackClientTests.peer) }
        defer { end(bench, path) }
        if lie == "no-descriptor" {
            let id = try #require(bench.next { if case .asked(let id, _) = $0 { id } else { nil } })
            bench.perform { $0.answerConnectionQuery(id, .open) }
        }
        let next = bench.next { Optional($0) }
        guard case .ended("protocol violation")? = next else {
            Issue.record("\(lie): \(String(describing: next))")
            return
        }
    }

    @Test(
        "a stack is ended if a flow doesn't match its request",
        arguments: [
            "repeated", "unanswered-flow", "other-addresses", "no-descriptor", "pipe", "host-socket",
            "listener",
        ])
    func liesAboutFlows(lie: String) throws {
        let (bench, path) = try begin(lie)
        defer { end(bench, path) }
        let id = try #require(bench.next { if case .asked(let id, _) = $0 { id } else { nil } })
        if lie != "unanswered-flow", lie != "repeated" {
            bench.perform { $0.answerConnectionQuery(id, .open) }
        }
        let next = bench.next { Optional($0) }
        guard case .ended("protocol violation")? = next else {
            Issue.record("\(lie): \(String(describing: next))")
            return
        }
    }

    @Test("a stack that follows the protocol gets its flow opened")
    func truth() throws {
        let (bench, path) = try begin("truth")
        defer { end(bench, path) }
        let id = try #require(bench.next { if case .asked(let id, _) = $0 { id } else { nil } })
        bench.perform { $0.answerConnectionQuery(id, .open) }
        let flow = try #require(bench.next { if case .opened(let flow, id) = $0 { flow } else { nil } })
        #expect(fcntl(flow, F_GETFL) & O_NONBLOCK != 0)
        close(flow)
    }
}
