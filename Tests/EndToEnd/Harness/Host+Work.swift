// The work of `mesh apply` on a host, as tests write it and look at it.

import Foundation
import Testing

extension Host {
    /// The output of one of mesh's commands, which has to succeed.
    @discardableResult
    func type(_ words: String..., in bin: String? = nil) async throws -> String {
        let outcome = try await start([bin.map { $0 + "/mesh" } ?? "mesh"] + words, as: words[0]).outcome()
        try #require(outcome.isSuccess, "\(words): \(outcome)")
        return outcome.output
    }

    func config(_ name: String, _ lines: String...) throws -> String {
        try write("mesh: 1\nworkload: \(name)\n" + lines.map { $0 + "\n" }.joined(), to: name + ".yaml")
    }

    /// This host's rows of `mesh ps`.
    func rows(in bin: String? = nil) async throws -> [JSON] {
        let outcome = try await start([bin.map { $0 + "/mesh" } ?? "mesh", "ps", "--json"], as: "ps")
            .outcome()
        return try JSON(parsing: outcome.output)["workloads"].list.filter { $0["host"].text == nil }
    }

    /// Waits until only the node and the runner are left: no workload, and no agent, which makes backups and tends sites.
    func runsNothing() async throws {
        var left: [String] = []
        try await eventually("the end of \(left) on \(name)") {
            left = await processes().compactMap { Link.target(of: "/proc/\($0)/exe") }.filter {
                !$0.hasSuffix("/mesh-node") && !$0.hasSuffix("/mesh-runner")
            }
            return left.isEmpty
        }
    }

    /// The launcher of each instance that runs here, by `NAMESPACE/NAME.NUMBER`.
    func launchers(in bin: String? = nil) async throws -> [String: Int] {
        var found: [String: Int] = [:]
        for row in try await rows(in: bin) where row["state"].text == "running" {
            found["\(row["workload"].text ?? "").\(row["instance"].number ?? 0)"] = row["launcher_pid"].number
        }
        return found
    }
}
