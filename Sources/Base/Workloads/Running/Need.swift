// `needs:`: conditions on other workloads that must hold before a workload is started. Pure.

import Identity
import Primitives

package struct Need: Hashable, Sendable {
    package enum Condition: String, Sendable, CaseIterable {
        /// The needed workload runs, and didn't end at once.
        case started
        /// The needed workload passes its health check.
        case healthy
        /// The needed workload has run, and ended with exit code 0.
        case completed
    }

    package var workload: WorkloadName
    package var condition: Condition

    package init(workload: WorkloadName, condition: Condition) {
        self.workload = workload
        self.condition = condition
    }

    /// As a config file has it, for one of another namespace, too.
    var spelling: String { "\(workload):\(condition.rawValue)" }

    /// `for db to be healthy`
    package var wording: String {
        switch condition {
        case .started: "for \(workload) to be started"
        case .healthy: "for \(workload) to be healthy"
        case .completed: "for \(workload) to complete"
        }
    }

    /// Workloads that wait for each other, each for the next and the last for the first; nil where none do.
    package static func circle(among needs: [WorkloadName: [Need]]) -> [WorkloadName]? {
        var settled: Set<WorkloadName> = []
        for start in needs.keys.sorted() where !settled.contains(start) {
            // The path from `start`, with each workload's unvisited needs.
            var way: [(name: WorkloadName, rest: [WorkloadName])] = [(start, targets(of: start, in: needs))]
            while let last = way.indices.last {
                guard let next = way[last].rest.popLast() else {
                    settled.insert(way.removeLast().name)
                    continue
                }
                if let begin = way.firstIndex(where: { $0.name == next }) { return way[begin...].map(\.name) }
                if !settled.contains(next) { way.append((next, targets(of: next, in: needs))) }
            }
        }
        return nil
    }

    private static func targets(of name: WorkloadName, in needs: [WorkloadName: [Need]]) -> [WorkloadName] {
        (needs[name] ?? []).map(\.workload).sorted(by: >)
    }
}

extension ConfigurationGrammar {
    /// `db`, `db:healthy` or `shop/db:completed`; docker's `service_healthy` is `healthy`.
    package static func need(_ text: String, namespace: String) throws(ConfigurationError) -> Need {
        let colon = text.lastIndex(of: ":")
        let name = String(text[..<(colon ?? text.endIndex)])
        let parts = name.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        guard parts.count <= 2 else {
            throw ConfigurationError(
                "\"\(name)\" is not a valid workload name", fix: "write NAME or NAMESPACE/NAME")
        }
        let workload = try workload(
            namespace: parts.count == 2 ? parts[0] : namespace, name: parts[parts.count - 1])
        guard let colon else { return Need(workload: workload, condition: .started) }
        let word = text[text.index(after: colon)...].lowercased()
        let conditions: [String: Need.Condition] = [
            "started": .started, "healthy": .healthy, "completed": .completed, "service_started": .started,
            "service_healthy": .healthy, "service_completed_successfully": .completed,
        ]
        guard let condition = conditions[word] else {
            throw ConfigurationError(
                "unknown dependency condition \"\(word)\"",
                fix: "write \(parts[parts.count - 1]):started, :healthy or :completed")
        }
        return Need(workload: workload, condition: condition)
    }

    /// Docker's words, too.
    package static func restart(_ text: String) throws(ConfigurationError) -> WorkloadSpec.Restart {
        switch text.lowercased() {
        case "always", "unless-stopped", "yes", "true": return .always
        case "on-failure": return .onFailure
        case "no", "never", "none", "false": return .never
        case let word:
            throw ConfigurationError(
                "unknown restart policy \(text)",
                fix: word.hasPrefix("on-failure:")
                    ? "write on-failure; it retries indefinitely with growing delays"
                    : "write always, on-failure or no")
        }
    }
}

extension Need {
    package var item: CBOR {
        .array([.text(workload.namespace), .text(workload.name), .text(condition.rawValue)])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "needs", count: 3)
        try self.init(workload: fields.workload(0), condition: fields.choice(2))
    }
}
