// Two versions of one workload, with shares, and under names of their own.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct SplitTests {
    @Test(
        "a traffic split keeps to its percentages, and a version's name reaches only that version",
        arguments: Effort.first(of: Setting.pairs))
    func split(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            for (version, options) in [("1.4", []), ("2.0", ["--join"])] {
                let server = try mesh.launch(
                    "web", serves: ["7000"], accepts: ["client"],
                    options: ["--workload-version", version] + options,
                    command: mesh.python("serve", Peer.saysItsName, version))
                try await server.listens(on: 7000)
            }
            try await mesh.makePolicyKey()
            func calls(_ name: String, _ count: Int) async throws -> String {
                try await mesh.run(
                    "client", calls: ["web"],
                    command: mesh.python("count", Peer.countsNames, name, "\(count)")
                ).output.trimmingCharacters(in: .whitespacesAndNewlines)
            }
            try await mesh.operate("split", "web", "1.4=95", "2.0=5")
            let answers = try await calls("web.mesh", 1_000)
            #expect(["1.4=949 2.0=51", "1.4=950 2.0=50", "1.4=951 2.0=49"].contains(answers), "\(answers)")
            #expect(try await calls("web.v--2.mesh", 20) == "2.0=20")
            #expect(try await calls("web.v--1-4.mesh", 20) == "1.4=20")
            let missing = try await mesh.run(
                "client", calls: ["web"], command: ["getent", "hosts", "web.v--3.mesh"])
            #expect(!missing.isSuccess)
            let shown = try await mesh.operate("split", "web")
            #expect(shown["shares"].list.count == 2, "\(shown)")
            try await mesh.operate("split", "web", "--clear")
            try await mesh.operate("split", "web", "--clear", code: 1)
        }
    }
}
