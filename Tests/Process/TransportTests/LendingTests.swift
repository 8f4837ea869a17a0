import CLinuxShims
import Glibc
import Primitives
import Testing

@testable import SidecarProtocol
@testable import Transport
@testable import Workloads

/// Connections of workloads that go from sidecar to sidecar.
@Suite("Sockets that are lent")
struct LendingTests {
    /// A socket pair: one end for the caller's workload, and the other for its sidecar.
    private func connection() throws -> (workload: Int32, sidecar: Int32) {
        var ends: [Int32] = [-1, -1]
        try #require(socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue), 0, &ends) == 0)
        return (ends[0], ends[1])
    }

    @Test(
        "each lent socket arrives with its own stream, across several messages, and works after the lender closes it"
    )
    func arrive() throws {
        let pair = try LinkPair.established(isLocal: true)
        defer { pair.stop() }
        #expect(try pair.run { pair.caller.canPassSockets && pair.callee?.canPassSockets == true })
        let count = 3 * Int(MESH_DESCRIPTORS_MAXIMUM) + 1
        let connections = try (0..<count).map { _ in try connection() }
        let ends = (0..<count).map { _ in KeptEnd() }
        try pair.run {
            for (index, connection) in connections.enumerated() {
                let open = FlowOpenRequest(port: ServicePort(80, .tcp), sourcePort: 40_000, lendsSocket: true)
                let id = try #require(
                    pair.caller.openStream(open, permit: linkPermit(), handler: KeptEnd()))
                pair.calleeNotes.ends[id] = ends[index]
                pair.caller.passSocket(connection.sidecar, on: id)
                // The descriptor's number may be reused before the socket is sent.
                close(connection.sidecar)
            }
        }
        try pair.until("all have come") { ends.allSatisfy { $0.sockets.count == 1 } }
        #expect(try pair.run { pair.calleeNotes.opened.allSatisfy { $0.1.lendsSocket } })
        for (index, connection) in connections.enumerated() {
            var word = UInt8(index)
            #expect(write(connection.workload, &word, 1) == 1)
            word = 255
            #expect(read(ends[index].sockets[0], &word, 1) == 1)
            #expect(word == UInt8(index))
            close(ends[index].sockets[0])
            close(connection.workload)
        }
    }

    @Test("the callee's final account of a flow arrives before the reset")
    func account() throws {
        let pair = try LinkPair.established(isLocal: true)
        defer { pair.stop() }
        let own = KeptEnd()
        let end = KeptEnd()
        let id = try pair.openStream(to: end, from: own)
        let account = PassedSocketReport(hasCallerEnded: true, answerLatency: .milliseconds(7))
        try pair.until("the stream is there") { pair.callee?.streamCount == 1 }
        try pair.run {
            pair.callee?.send(.account(id, account))
            pair.callee?.resetStream(id, .finished)
        }
        try pair.until("the caller heard") { own.reset != nil }
        #expect(own.account == account)
        #expect(own.reset == .finished)
    }

    @Test("a caller stops lending sockets while the callee reports that it has no room")
    func noRoom() throws {
        let pair = try LinkPair.established(isLocal: true)
        defer { pair.stop() }
        for hasRoom in [false, true] {
            try pair.run { pair.callee?.send(.borrows(hasRoom)) }
            try pair.until("the caller knows") { pair.caller.canPassSockets == hasRoom }
        }
    }

    @Test("announcing a socket on a link that can't pass sockets is a protocol error")
    func absent() throws {
        let pair = try LinkPair.established()
        defer { pair.stop() }
        let id = try pair.openStream(to: KeptEnd(), from: KeptEnd())
        #expect(try pair.run { !pair.caller.canPassSockets })
        try pair.run { pair.caller.send(.socket(id)) }
        try pair.until("the callee has closed") { !pair.calleeNotes.closed.isEmpty }
        #expect(pair.calleeNotes.closed.first?.0 == .protocolError)
    }
}
