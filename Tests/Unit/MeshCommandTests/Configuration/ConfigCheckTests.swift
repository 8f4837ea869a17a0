import ArgumentParser
import Foundation
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostSupport
@testable import MeshCommand

@Suite struct ConfigCheckTests {
    /// The output of `mesh config check` for a file with this text.
    private func check(_ text: String, _ options: String...) throws -> CommandOutput {
        let file = FileManager.default.temporaryDirectory.appending(path: "\(UUID().uuidString).yaml")
        try text.write(to: file, atomically: true, encoding: .utf8)
        defer { try? FileManager.default.removeItem(at: file) }
        let path = file.path(percentEncoded: false)
        let subcommand = try Mesh.parseAsRoot(
            ["config", "check", path, "--trust-domain", "example.org"] + options)
        let answer = try #require(subcommand as? ConfigCheck).makeOutput()
        return CommandOutput(text: answer.text.replacing(path, with: "FILE"), exitCode: answer.exitCode)
    }

    @Test("a workload's, a node's and a policy's file are told apart, and each is checked as what it is")
    func kinds() throws {
        #expect(try check("mesh: 1\nworkload: web\n").text == "FILE: default/web is valid\n")
        #expect(try check("mesh: 1\nseeds: [\"b:7400\"]\n").text == "FILE: the file is a valid node config\n")
        #expect(try check("mesh: 1\nlisten: [\"0.0.0.0:7400\"]\n").text.contains("is a valid node config"))
        #expect(try check("mesh-policy: 1\nmode: audit\n").text == "FILE: the file is a valid policy\n")
        for (text, what) in [
            ("mesh: 1\nseeds: [b]\n", "\"b\" has no port"), ("mesh-policy: 1\nmode: x\n", "mode value \"x\""),
            ("mesh: 1\ncalls: [db]\n", "the workload has no name"), ("mesh: 1\n", "the workload has no name"),
        ] {
            let failure = #expect(throws: ConfigurationFailure.self) { try check(text) }
            #expect(failure?.description.contains(what) == true)
        }
    }

    @Test("mesh-launch is told that a node's file is no workload's")
    func nodeFileAsWorkload() {
        let failure = #expect(throws: ConfigurationFailure.self) {
            try ConfigurationCompiler.compile(Array("mesh: 1\nseeds: [\"b:7400\"]\n".utf8), file: "node.yaml")
        }
        #expect(failure?.description.contains("has no workload key, and looks like a node config") == true)
    }

    @Test("notes stand before the verdict, and beside the problems in JSON")
    func notes() throws {
        let pair = "mesh: 1\nworkload: web\nconsistency: strong\ninstances: 2\n"
        #expect(
            try check(pair).text.hasPrefix("FILE:4: note: strong state with two instances is unavailable"))
        #expect(try !check(pair.replacing("2", with: "3")).text.contains("note"))
        let text = "mesh: 1\nworkload: web\ncommand: [ls, $HOME]\n"
        let answer = try check(text)
        #expect(answer.exitCode == 0)
        #expect(
            answer.text.hasPrefix(
                "FILE:3: note: command contains $HOME, which is passed to the program literally"))
        #expect(answer.text.hasSuffix("\nFILE: default/web is valid\n"))
        let json = try check(text, "--json").text
        #expect(json.contains("\"problems\":[]") && json.contains("\"notes\":[{"), "\(json)")
    }

    @Test("a line of egress that can't have an effect is refused here, and a launch goes on without it")
    func futileEgress() throws {
        let text = "mesh: 1\nworkload: web\negress:\n  - 192.0.2.7:443\n  - localhost:5432\n"
        let failure = #expect(throws: ConfigurationFailure.self) { try check(text) }
        #expect(failure?.description.contains(":5: egress lists localhost:5432") == true)
        let compiled = try ConfigurationCompiler.compile(Array(text.utf8), file: "web.yaml")
        #expect(compiled.configuration.egress.count == 2)
    }

    @Test("the example of docs/reference/config.md is a file that can be used")
    func documentedExample() throws {
        let page = URL(filePath: #filePath).appending(path: "../../../../../docs/reference/config.md")
            .standardized
        let text = try String(contentsOf: page, encoding: .utf8)
        let example = try #require(text.split(separator: "```yaml\n").last?.split(separator: "```").first)
        #expect(try check(String(example)).text.hasSuffix("default/web is valid\n"))
    }
}
