import ArgumentParser
import HostClient
import HostSupport
import Identity
import Inspection
import Placement
import Primitives
import Workloads

struct History: Verb {
    static let configuration = CommandConfiguration(
        commandName: "history",
        abstract:
            "Show the events of all hosts: starts, ends and their reasons, moves, changes, refusals.",
        discussion: """
            The oldest comes first. Every host has the history of the whole domain, also that of a host that is lost. The \
            last output of programs on other hosts are shown on managers alone.

            Exit codes: 0 shown; 1 nothing has had that name, or the history can't be read.
            """)

    @Argument(
        help: "Only these: NAME, NAMESPACE/NAME, a namespace or project, or a host.", completion: .workloads)
    var names: [String] = []

    @Option(help: "Only newer entries: 10m, 7d, 2026-03-01 or 2026-03-01T12:30:00Z.") var since: String?

    @Option(help: "Only this kind: start, end, health, move, change, refusal, host, trouble or alert.")
    var kind: [String] = []

    @Option(help: "Only entries of this host.") var host: String?

    @Option(
        name: [.customShort("n", allowingJoined: true), .long],
        help: "At most this many, or all; 100 without --since.")
    var last: String?

    @OptionGroup var options: ReportOptions

    func validate() throws {
        if let since { _ = try Logs.time(since, now: 0) }
        let kinds = HistoryEntry.Kind.allCases.map(\.rawValue)
        if let wrong = kind.first(where: { !kinds.contains($0) }) {
            throw ValidationError("--kind \(wrong) isn't known; use one of: \(kinds.joined(separator: ", "))")
        }
        if let last, last != "all", Int(last) ?? 0 < 1 {
            throw ValidationError("--last \(last) is not possible; use 1 or more, or all")
        }
    }

    func answer() throws -> Answer {
        let paths = options.place.paths
        let hosts = History.awaitRunner(paths)
        let history = try StoredHistory(paths)
        var events = try chosen(from: history.events, paths)
        let limit = last.map { Int($0) ?? .max } ?? (since == nil ? 100 : .max)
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
                "no history has come from \(silent.joined(separator: ", ")); hosts of earlier releases keep none"
            )
        }
        if earlier > 0, last == nil {
            notes.append("\(earlier) earlier entries are left out; see --since or --last all")
        }
        let text =
            options.json
            ? "\(JSON.object(["history": .list(events.map(\.json)), "earlier": .number(earlier)]))\n"
            : History.text(events)
        return Answer(text: text, warning: notes.map { Table.visible("note: \($0)") + "\n" }.joined())
    }

    /// A question wakes the runner, which has saved all that it knows before it takes the next one.
    ///
    /// - Returns: the other hosts that answer.
    private static func awaitRunner(_ paths: MeshPaths) -> [String] {
        guard let runner = try? RunnerClient(paths), (try? runner.list()) != nil else { return [] }
        return ((try? DomainHosts(runner)?.all()) ?? []).filter(\.isAlive).map(\.hostStatus.host)
    }

    private func chosen(from all: [StoredHistory.Event], _ paths: MeshPaths) throws -> [StoredHistory.Event] {
        var (workloads, hosts) = ([String](), [String]())
        for name in names {
            if all.contains(where: { $0.isAbout(name) }) {
                workloads.append(name)
            } else if all.contains(where: { $0.host == name }) {
                hosts.append(name)
            } else if !StoredOrders.specs(in: paths).keys.contains(where: {
                [$0.name, "\($0)", $0.namespace].contains(name)
            }) {
                let known = Set(all.compactMap { $0.entry.name.split(separator: "/").last.map(String.init) })
                throw Complaint(
                    "the history has nothing of the name \"\(name)\"",
                    fix: Spelling.nearest(to: name, among: known.sorted()).map { "did you mean \($0)?" }
                        ?? "it covers what mesh apply runs; see mesh history without a name")
            }
        }
        let begin = try since.map { (text) throws(ValidationError) in
            String(decoding: try Logs.time(text, now: WallClock.now()), as: UTF8.self)
        }
        return all.filter { event in
            (names.isEmpty || workloads.contains(where: event.isAbout) || hosts.contains(event.host))
                && (host == nil || event.host == host) && (kind.isEmpty || kind.contains(event.entry.kind))
                && begin.map { event.entry.time.rfc3339 >= $0 } != false
        }
    }

    private static func text(_ events: [StoredHistory.Event]) -> String {
        guard !events.isEmpty else { return "Nothing is on record.\n" }
        var table = Table(["TIME", "HOST", "WORKLOAD", "KIND", "EVENT"])
        for event in events {
            let entry = event.entry
            let name =
                entry.name.isEmpty
                ? "-" : entry.name + (entry.instance > 0 ? ".\(Int(entry.instance) + 1)" : "")
            table.add([entry.time.shortText, event.host, name, entry.kind, event.text])
        }
        return table.text
    }
}
