import Testing

@testable import Identity
@testable import Primitives
@testable import SidecarLogic
@testable import SidecarProtocol

/// A caller's behaviour while its callee's only instance is replaced, with the two cores of `PermitState`.
@Suite struct LeavingTests {
    private let web = try! WorkloadName(namespace: "default", name: "web")

    /// The callee has said that it leaves, and the caller's program has dialled since.
    private func left() throws -> PermitState {
        let script = try PermitScript("test", actions: [])
        var state = try #require(script.open())
        for flow in state.ends[0].core.flows.keys { state.hand(.flowEnded(flow, .finished), to: 0) }
        state.hand(.leaving, to: 1)
        return try #require(SidecarCorePolicyTests.settle(state).after(.dial))
    }

    private func phases(_ state: PermitState) -> [SidecarCore.Flow.Phase] {
        state.ends[0].core.flows.values.map(\.phase)
    }

    @Test("a new flow waits, and the listener stays, until the next instance has the port open")
    func waits() throws {
        var state = try left()
        #expect(phases(state) == [.waiting])
        state = try #require(state.after(.lose))
        #expect(
            phases(state) == [.waiting]
                && state.ends[0].core.callees[PeerName(web)]?.listeners == [PermitScript.port])
        state.ends[1].core.isLeaving = false
        state = SidecarCorePolicyTests.settle(try #require(state.after(.connect)))
        #expect(phases(state) == [.opening] && state.ends[0].core.callees[PeerName(web)]?.awaited == [])
    }

    @Test("where no instance follows, the flow ends and the port is refused again")
    func givesUp() throws {
        var state = try #require(try left().after(.lose)?.after(.wait10))
        #expect(phases(state) == [.waiting])
        state = try #require(state.after(.wait30))
        #expect(phases(state).isEmpty && state.ends[0].core.callees[PeerName(web)]?.listeners == [])
    }
}
