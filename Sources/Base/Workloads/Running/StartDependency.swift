// An entry of `needs`: a condition on another workload that must hold before this workload is started. Performs no I/O.

import Identity
import Primitives

package struct StartDependency: Hashable, Sendable {
    package enum Condition: String, Sendable, CaseIterable {
        /// The needed workload's program is running, or has exited cleanly.
        case started
        /// The needed workload passes its health check, or has none and is ready.
        case healthy
        /// The needed workload has run, and exited with code 0.
        case completed
    }

    package var workload: WorkloadName
    package var condition: Condition

    package init(workload: WorkloadName, condition: Condition) {
        self.workload = workload
        self.condition = condition
    }

    /// The dependency as written in a config file, always with its namespace.
    var spelling: String { "\(workload):\(condition.rawValue)" }

    /// A phrase for messages about waiting, such as `for db to be healthy`.
    package var waitingPhrase: String {
        switch condition {
        case .started: "for \(workload) to be started"
        case .healthy: "for \(workload) to be healthy"
        case .completed: "for \(workload) to complete"
        }
    }

    /// Returns a dependency cycle, in which each workload waits for the next and the last for the first, or nil if there is none.
    package static func findDependencyCycle(in needs: [WorkloadName: [StartDependency]]) -> [WorkloadName]? {
        var settled: Set<WorkloadName> = []
        for start in needs.keys.sorted() where !settled.contains(start) {
            // The depth-first search's path from `start`, with each workload's unvisited dependencies.
            var way: [(name: WorkloadName, rest: [WorkloadName])] = [
                (start, dependencyNames(of: start, in: needs))
            ]
            while let last = way.indices.last {
                guard let next = way[last].rest.popLast() else {
                    settled.insert(way.removeLast().name)
                    continue
                }
                if let begin = way.firstIndex(where: { $0.name == next }) { return way[begin...].map(\.name) }
                if !settled.contains(next) { way.append((next, dependencyNames(of: next, in: needs))) }
            }
        }
        return nil
    }

    private static func dependencyNames(of name: WorkloadName, in needs: [WorkloadName: [StartDependency]])
        -> [WorkloadName]
    {
        (needs[name] ?? []).map(\.workload).sorted(by: >)
    }
}

extension ConfigurationGrammar {
    /// Parses `db`, `db:healthy` or `shop/db:completed`. Docker's conditions, such as `service_healthy`, are accepted too.
    package static func parseStartDependency(_ text: String, namespace: String) throws(ConfigurationError)
        -> StartDependency
    {
        let colon = text.lastIndex(of: ":")
        let name = String(text[..<(colon ?? text.endIndex)])
        let parts = name.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        guard parts.count <= 2 else {
            throw ConfigurationError(
                "\"\(name)\" is not a valid workload name",
                fix: "write NAME or NAMESPACE/NAME; a workload can't wait for another pool")
        }
        let workload = try parseWorkloadName(
            namespace: parts.count == 2 ? parts[0] : namespace, name: parts[parts.count - 1])
        guard let colon else { return StartDependency(workload: workload, condition: .started) }
        let word = text[text.index(after: colon)...].lowercased()
        let conditions: [String: StartDependency.Condition] = [
            "started": .started, "healthy": .healthy, "completed": .completed, "service_started": .started,
            "service_healthy": .healthy, "service_completed_successfully": .completed,
        ]
        guard let condition = conditions[word] else {
            throw ConfigurationError(
                "unknown dependency condition \"\(word)\"",
                fix: "write \(parts[parts.count - 1]):started, :healthy or :completed")
        }
        return StartDependency(workload: workload, condition: condition)
    }

    /// Parses a restart policy. Docker's spellings are accepted too.
    package static func parseRestartPolicy(_ text: String) throws(ConfigurationError)
        -> WorkloadSpec.RestartPolicy
    {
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

extension StartDependency {
    package var item: CBOR {
        .array([.text(workload.namespace), .text(workload.name), .text(condition.rawValue)])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "needs", count: 3)
        try self.init(workload: fields.workloadName(0), condition: fields.enumCase(2))
    }
}
