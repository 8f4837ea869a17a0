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
