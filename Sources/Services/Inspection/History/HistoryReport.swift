// A selection of the domain's history events, for `mesh history` and the web page.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package struct HistoryReport {
    private let names: [String]
    /// The earliest time to include, as a prefix of an RFC 3339 timestamp.
    private let since: String?
    private let kinds: [String]
    private let host: String?
    private let last: Int?

    package init(names: [String], since: String? = nil, kinds: [String] = [], host: String? = nil, last: Int?)
    {
        self.names = names
        self.since = since
        self.kinds = kinds
        self.host = host
        self.last = last
    }

    package func makeOutput(_ paths: MeshPaths, isJSON: Bool) throws -> CommandOutput {
        let hosts = HistoryReport.flushRunnerHistoryAndListLiveHosts(paths)
        let history = try StoredEventHistory(paths)
        var events = try selectedEvents(from: history.events, paths)
        let limit = last ?? (since == nil ? 100 : .max)
        let earlier = max(0, events.count - limit)
        events.removeFirst(earlier)
        var notes = history.damaged.map { "\($0) is damaged, and its entries are missing" }
        let sealed = history.sealed.intersection(events.map(\.recorder)).sorted()
        if !sealed.isEmpty {
            notes.append(
                "the last output from \(sealed.joined(separator: ", ")) is encrypted; a manager can read it (mesh hosts)"
            )
        }
        let silent = Set(hosts).subtracting(history.events.map(\.recorder)).sorted()
        if !silent.isEmpty {
            notes.append(
                "no history received from \(silent.joined(separator: ", ")); earlier"
                    + " releases don't record history"
            )
        }
        if earlier > 0, last == nil {
            notes.append("\(earlier) earlier entries omitted; use --since or --last all")
        }
        let text =
            isJSON
            ? "\(JSON.object(["history": .list(events.map(\.json)), "earlier": .number(earlier)]))\n"
            : HistoryReport.tableText(events)
        return CommandOutput(
            text: text, warning: notes.map { Table.sanitized("note: \($0)") + "\n" }.joined())
    }

    /// Makes the runner save its pending history by sending it requests. The runner saves after handling one request and before
    /// handling the next.
    ///
    /// - Returns: the domain's live hosts.
    private static func flushRunnerHistoryAndListLiveHosts(_ paths: MeshPaths) -> [String] {
        guard let runner = try? RunnerClient(paths), (try? runner.listInstances()) != nil else { return [] }
        return ((try? DomainHosts(runner)?.allHosts()) ?? []).filter(\.isAlive).map(\.hostStatus.host)
    }

    private func selectedEvents(from all: [StoredEventHistory.Event], _ paths: MeshPaths) throws
        -> [StoredEventHistory.Event]
    {
        var workloads = [String]()
        var hosts = [String]()
        for name in names {
            if all.contains(where: { $0.matchesWorkload(name) }) {
                workloads.append(name)
            } else if all.contains(where: { $0.host == name }) {
                hosts.append(name)
            } else if !DeploymentOrderDiskReader.specs(in: paths).keys.contains(where: {
                [$0.name, "\($0)", $0.namespace].contains(name)
            }) {
                let known = Set(all.compactMap { $0.entry.name.split(separator: "/").last.map(String.init) })
                throw CommandError(
                    "no history for \"\(name)\"",
                    fix: SpellingSuggestions.closestMatch(to: name, in: known.sorted()).map {
                        "did you mean \($0)?"
                    }
                        ?? "history covers only workloads started with mesh apply; run mesh"
                        + " history without a name")
            }
        }
        return all.filter { event in
            (names.isEmpty || workloads.contains(where: event.matchesWorkload) || hosts.contains(event.host))
                && (host == nil || event.host == host) && (kinds.isEmpty || kinds.contains(event.entry.kind))
                && since.map { event.entry.time.rfc3339 >= $0 } != false
        }
    }

    private static func tableText(_ events: [StoredEventHistory.Event]) -> String {
        guard !events.isEmpty else { return "No history recorded.\n" }
        var table = Table(["TIME", "HOST", "WORKLOAD", "KIND", "EVENT"])
        for event in events {
            let entry = event.entry
            let name =
                entry.name.isEmpty
                ? "-" : entry.name + (entry.instance > 0 ? ".\(Int(entry.instance) + 1)" : "")
            table.addRow([entry.time.shortText, event.host, name, entry.kind, event.text])
        }
        return table.text
    }
}
