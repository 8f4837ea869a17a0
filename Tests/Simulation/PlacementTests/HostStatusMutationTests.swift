import Placement
import Primitives
import SeededInput
import Testing

@Suite struct HostStatusMutationTests {
    /// A parsed value survives encoding and parsing again.
    private static let property: Mutations.Property = (
        "host-sheet",
        { bytes in
            guard let hostStatus = try? HostStatus(canonical: bytes) else { return }
            precondition((try? HostStatus(canonical: hostStatus.encoded())) == hostStatus)
        }
    )

    @Test("no damage to a host's status ends those who read it")
    func mutations() throws {
        try Mutations.check(
            "host-sheet", of: [Self.property], from: [try HostStatusTests.hostStatus().encoded()])
    }
}

@Suite struct HeartbeatMutationTests {
    private static let property: Mutations.Property = (
        "heartbeat-requests",
        { bytes in
            guard let requests = (try? CBOR(canonical: bytes)).flatMap(HeartbeatProbeRequests.init) else {
                return
            }
            var placer = HostPlacer(host: "a", begun: 1)
            let now = MonotonicTime(nanoseconds: 0)
            for name in ["b", "c", "d", "e", "f", "g"] {
                placer.recordHostStatus(HostPlacer(host: name, begun: 1).hostStatus, at: now)
            }
            placer.handleHeartbeat("b", beat: 2, requests: requests, at: now)
            precondition(
                placer.makeHeartbeatIfDue(at: now) != nil && !placer.isAlive("b", at: now + .seconds(30)))
        }
    )

    @Test("no damage to a heartbeat's requests ends their reader, or keeps a silent host alive")
    func mutations() throws {
        let seed = CBOR.array([.texts(["a", "c"]), .texts(["a", "d"]), .unsigned(3)]).encoded()
        try Mutations.check("heartbeat-requests", of: [Self.property], from: [seed])
    }
}
