// The resources that this host can limit for this user, as mesh-launch reports them.

import HostSupport
import Identity
import Workloads

struct HostResourceLimitSupport {
    /// A resource that can't be limited on this host, with the reason and the fix.
    struct UnsupportedLimit: Equatable {
        /// The resource: `memory`, `processors` or `processes`.
        let what: String
        let why: String
        let fix: String
    }

    let lacks: [UnsupportedLimit]

    /// - Parameter text: the output of `mesh-launch --limits`.
    init(parsing text: String) {
        lacks = text.split(separator: "\n").compactMap { line in
            let parts = line.split(separator: "\t", omittingEmptySubsequences: false).map(String.init)
            return parts.count == 3 ? UnsupportedLimit(what: parts[0], why: parts[1], fix: parts[2]) : nil
        }
    }

    /// Runs `mesh-launch --limits` and parses its output. Returns nil if the program is missing or fails.
    static func probe() -> HostResourceLimitSupport? {
        guard let launcher = ProgramSearch.findMeshProgram("mesh-launch"),
            let run = try? ExternalToolResult.run([launcher, "--limits"]), run.status == 0
        else { return nil }
        return HostResourceLimitSupport(parsing: String(decoding: run.output, as: UTF8.self))
    }

    /// The finding about resource limits that `mesh check` shows.
    var finding: CheckFinding {
        guard let first = lacks.first else {
            return .ok("limits", "memory, processors and processes can be limited")
        }
        let alike = lacks.filter { $0.why == first.why }.map(\.what)
        return .note(
            "limits", "\(HostResourceLimitSupport.joinedWithAnd(alike)) can't be limited: \(first.why)",
            fix: first.fix)
    }

    /// Notes on requested limits that this host can't enforce.
    func unenforcedLimitNotes(for wanted: [WorkloadConfiguration]) -> [String] {
        lacks.compactMap { lack in
            let names = wanted.filter { $0.limits.limitedResourceNames.contains(lack.what) }.map(
                \.workload.description)
            guard !names.isEmpty else { return nil }
            return
                "note: \(lack.what) of \(HostResourceLimitSupport.joinedWithAnd(names)) won't be limited on this host: \(lack.why)"
                + (lack.fix.isEmpty ? "" : "; \(lack.fix)")
        }
    }

    /// Returns notes on requested limits that this host can't enforce. The host is probed only if a workload sets a limit.
    static func unenforcedLimitNotes(for wanted: [WorkloadConfiguration]) -> [String] {
        guard wanted.contains(where: \.limits.isSet) else { return [] }
        return probe()?.unenforcedLimitNotes(for: wanted) ?? []
    }

    private static func joinedWithAnd(_ words: [String]) -> String {
        words.count < 2
            ? words.joined() : words.dropLast().joined(separator: ", ") + " and " + (words.last ?? "")
    }
}
