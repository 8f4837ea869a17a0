import ArgumentParser
import Foundation
import Testing
import Workloads

@testable import MeshCommand

@Suite("The shells' completion of mesh-launch")
struct LaunchCompletionTests {
    @Test("each shell's completion script has every option", arguments: [CompletionShell.bash, .zsh, .fish])
    func options(_ shell: CompletionShell) {
        let script = LauncherShellCompletion.script(for: shell)
        for name in ConfigurationKey.all.compactMap(\.flag?.name) + LaunchOption.all.map(\.name) {
            let known = shell == .fish ? " -l \(name.dropFirst(2)) " : name
            #expect(script.contains(known), "\(name)")
        }
    }

    @Test(
        "bash completes options and the words that they take",
        arguments: [
            (["--dat"], "--datapath"), (["--datapath", "s"], "slirp"), (["--records", ""], "required"),
            (["--name", "web", "--ser"], "--serve"), (["--", "bas"], "bash"),
        ])
    func bash(_ words: [String], _ expected: String) throws {
        let driver = """
            \(LauncherShellCompletion.script(for: .bash))
            COMP_WORDS=(mesh-launch "$@")
            COMP_CWORD=$#
            _mesh_launch
            printf '%s\\n' "${COMPREPLY[@]}"
            """
        let process = Process()
        process.executableURL = URL(fileURLWithPath: "/bin/bash")
        process.arguments = ["--norc", "-c", driver, "bash"] + words
        let pipe = Pipe()
        process.standardOutput = pipe
        try process.run()
        let output = String(decoding: pipe.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self)
        process.waitUntilExit()
        #expect(output.split(separator: "\n").contains { $0 == expected }, "\(output)")
    }
}
