import ArgumentParser
import HostClient
import HostSupport
import Identity
import Inspection

struct Why: Verb {
    static let configuration = CommandConfiguration(
        commandName: "why", abstract: "List recent refusals, each with the line that would allow it.",
        discussion: """
            Problems of a strong state come first. \
            For a workload of the domain it also prints each host's reason for running it or not. \
            Refusals come from the records, so they include ended programs. A repeated refusal is listed \
            once, with its count. In a domain all hosts are asked.

            Exit codes: 0 shown, even if nothing was refused; 1 nothing has ever had that name, or a host doesn't answer.
            """)

    @Argument(
        help:
            "Only refusals of or by this workload: NAME, NAMESPACE/NAME or an instance's id.",
        completion: .workloads)
    var workload: String?

    @Option(name: [.customShort("n", allowingJoined: true), .long], help: "At most this many.")
    var last: Int = 10

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...1000).contains(last) else {
            throw ValidationError("--last \(last) is not possible; use 1 to 1000")
        }
    }

    func answer() throws -> Answer {
        let paths = options.place.paths
        let placed = try workload.flatMap { try PlacedReasons($0, paths) }
        var view = try DomainView(hosts.value, paths, about: workload) {
            HostReports(paths: paths).knows(workload ?? "")
        }
        let reports = try view.gather(HostQuery(kind: .refusals, name: workload))
        if let workload, placed == nil, !reports.contains(where: { $0.report["known"].bool == true }) {
            view.tellWarning()
            throw Complaint(
                "nothing here has had the name \"\(workload)\"",
                fix: KnownNames(paths, try Instance.all(in: paths)).suggestion(for: workload)
                    ?? "see mesh why without a name")
        }
        let refusals = reports.flatMap { host, report in
            report["refusals"].list.map { ToldRefusal($0, of: host) }
        }
        let instances = try Instance.all(in: paths)
        let told = RefusalList.toldOnce(refusals).prefix(last).map { refusal in
            guard let callee = refusal.name("dst") else { return refusal }
            var refusal = refusal
            refusal.callee =
                instances.first { $0.workload == callee.description }?.configuration
                ?? (view.shared.contains(callee)
                    ? StoredOrders.spec(of: callee, in: paths)?.readConfiguration() : nil)
            return refusal
        }
        if options.json {
            var members =
                [JSON.Member(key: "refusals", value: .list(told.map(\.json)))] + (placed?.members ?? [])
            let troubles = reports.flatMap { host, report in report["states"].list.map { $0.from(host) } }
            if !troubles.isEmpty { members.append(.init(key: "states", value: .list(troubles))) }
            return view.completing(Answer(text: "\(JSON.object(members))\n"))
        }
        let states = Table.visibleLines(reports.compactMap { $0.report["text"].text }.joined())
        let none = Table.visible("No refusal\(workload.map { " of \($0)" } ?? "") is on record.") + "\n"
        let now = WallClock.now()
        return view.completing(
            Answer(
                text: (placed?.text ?? "") + states
                    + (told.isEmpty ? none : told.map { $0.text(at: now) }.joined())))
    }
}
