import Testing

@testable import ArgumentParser
@testable import MeshCommand

/// ArgumentParser runs this validation by itself only in an unoptimized build.
@Suite("The definitions of commands")
struct CommandDefinitionTests {
    @Test("no command has duplicate names, misplaced positional arguments or flags that can't be unset")
    func valid() throws {
        var pending: [any ParsableCommand.Type] = [Mesh.self]
        var count = 0
        while let command = pending.popLast() {
            #expect(throws: Never.self, "\(command)") { try command._validate(parent: nil) }
            pending += command.configuration.subcommands
            count += 1
        }
        #expect(count > Mesh.configuration.subcommands.count)
    }
}
