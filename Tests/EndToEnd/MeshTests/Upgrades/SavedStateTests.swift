// Each release's state directory opens whole.
//
// A release's directory has the state that its executables left (state.tar.xz), a program that prints the keys of a state (read.sh),
// and the expected output (expected.tsv and expected-strong.tsv).

import Foundation
import Testing

@testable import Harness

@Suite("State directories of earlier releases", .scheduled(.busy))
struct SavedStateTests {
    /// - Returns: the path of the release's unpacked state directory.
    private func unpack(_ release: FormerRelease, in mesh: Mesh) async throws -> String {
        try Skip.unlessInstalled("redis-cli")
        if let reason = release.skipReason(without: release.savedState) { try Skip.now(reason) }
        let directory = mesh.makeDirectory("released")
        try await mesh.unpack(release.savedState, into: directory)
        return directory + "/state"
    }

    private func text(_ name: String, of release: FormerRelease) throws -> String {
        try String(contentsOfFile: "\(release.directory)/\(name)", encoding: .utf8)
    }

    @Test("the first build's state directory opens with its data, policy, trust and records")
    func firstBuild() async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            let saved = try await unpack(.firstBuild, in: mesh)
            let moved = try await mesh.host("sh", "-c", "rm -rf \(mesh.state); mv \(saved) \(mesh.state)")
            #expect(moved.isSuccess, "\(moved)")
            let reader = try mesh.write(text("read.sh", of: .firstBuild), to: "read.sh", mode: 0o755)
            let found = try await mesh.run("app", options: ["--consistency", "eventual"], command: [reader])
            #expect(found.output == (try text("expected.tsv", of: .firstBuild)), "\(found)")
            let policy = try await mesh.host("mesh", "policy", "show")
            #expect(policy.output.hasPrefix("# epoch 1"), "\(policy)")
            let records = try await mesh.host("mesh", "records", "verify")
            #expect(records.isSuccess && records.output.contains("default/web"), "\(records)")
        }
    }

    @Test(
        "a later release's state directory opens with both kinds of state, the policy, records and applied workloads",
        arguments: FormerRelease.allCases.filter { $0 != .firstBuild })
    func later(_ release: FormerRelease) async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            try await a.succeed(["mv", "-T", try await unpack(release, in: a.mesh), a.mesh.state])
            try await a.type("state", "recover", "ledger")
            for (name, kind, file) in [
                ("app", "eventual", "expected.tsv"), ("ledger", "strong", "expected-strong.tsv"),
            ] {
                let found = try await a.launch(
                    name, ["--consistency", kind], [release.directory + "/read.sh"]
                )
                .outcome(within: .seconds(120))
                #expect(found.output == (try text(file, of: release)), "\(name): \(found)")
            }
            #expect(try await a.type("policy", "show").hasPrefix("# epoch 1"))
            #expect(try await a.type("records", "verify").contains("default/web"))
            #expect(try await a.rows().map { $0["workload"].text } == ["default/kept", "default/nightly"])
            await a.stopHard()
        }
    }
}
