// Commands that tests of several hosts type, and what they read of the answers.

import Foundation
import Testing

extension Host {
    /// Runs one of mesh's commands, which has to succeed.
    @discardableResult
    func does(_ words: [String], environment: [String: String] = [:]) async throws -> String {
        let outcome = try await start(["mesh"] + words, as: words[0], environment: environment).outcome()
        guard outcome.isSuccess else { throw HarnessError("\(name): \(words): \(outcome)") }
        return outcome.output
    }

    func hosts() async throws -> [JSON] { try JSON(parsing: try await does(["hosts", "--json"])).list }

    func managers() async throws -> [String] {
        try await hosts().filter { $0["manager"].isTrue }.compactMap { $0["host"].text }
    }

    func locks() async throws -> [String] {
        let policy = try JSON(parsing: try await mesh("policy", "show", "--json").output)
        return policy["locks"].list.compactMap { $0["identity"].text }.sorted()
    }

    func ownName() async throws -> String {
        try #require(try await hosts().first { $0["own"].isTrue }?["host"].text)
    }

    func sleeper(_ name: String, _ lines: String...) throws -> String {
        let text = (["mesh: 1", "workload: \(name)", "command: [sleep, infinity]"] + lines).joined(
            separator: "\n")
        return try write(text + "\n", to: "\(name).yaml")
    }

    /// The hosts that run a workload, according to this host.
    func places(_ name: String) async throws -> [String] {
        try JSON(parsing: try await mesh("ps", "--wide", "--json").output)["placed"].list
            .filter { $0["workload"].text == "default/\(name)" && $0["state"].text == "running" }
            .compactMap { $0["host"].text }
    }
}

extension String {
    /// The last line, where `mesh invite` prints the join token.
    var code: String { split(separator: "\n").last.map(String.init) ?? "" }
}
