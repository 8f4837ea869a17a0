import ReplicatedState
import SeededInput
import Testing

@Suite struct StateMutationTests {
    static let properties =
        StorageProperties.all + StateProperties.all + RaftProperties.all + GroupProperties.all

    @Test(
        "no mutation of a request, or of a state's file, breaks a property of its parser",
        arguments: properties.map(\.name))
    func mutations(name: String) throws {
        let seeds =
            StorageProperties.seeds + StateProperties.seeds + RaftProperties.seeds
            + GroupProperties.seeds
        try Mutations.check(name, of: Self.properties, from: seeds)
    }
}
