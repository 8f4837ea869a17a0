import ArgumentParser
import SidecarProtocol

struct Why: Verb {
    static let configuration = CommandConfiguration(
        abstract: "Say why something was refused, and which line would allow it: the last refusals first.",
        discussion: """
            What keeps a strong state from answering comes first. \
            Of a workload that all hosts may run, also what each host says to it, and so why it runs where it does. \
            Refusals are from the records, so of programs that have ended too. What was refused again is told once, with how \
            often it came.

            Exit codes: 0 told, also where nothing was refused; 1 nothing here has ever had that name.
            """)

    @Argument(
        help:
            "Only what this workload was refused, or refused others: NAME, NAMESPACE/NAME or an instance's id.",
        completion: .workloads)
    var workload: String?

    @Option(help: "At most this many.") var last: Int = 10

    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...1000).contains(last) else {
            throw ValidationError("--last \(last) is not possible; use 1 to 1000")
        }
    }

    func answer() throws -> Answer {
        let paths = options.place.paths
        let instances = try Instance.all(in: paths)
        let kept = KeptRecords.all(in: paths)
        let files = kept.filter { file in workload.map(file.isCalled) ?? true }
        // One that runs and has no record yet was refused nothing.
        let placed = try workload.flatMap { try PlacedReasons($0, paths) }
        if let placed, files.isEmpty { return placed.answer(json: options.json) }
        if let workload, files.isEmpty, !instances.contains(where: { $0.isCalled(workload) }) {
            throw Complaint(
                "nothing here has had the name \"\(workload)\"",
                fix: KnownNames(paths, instances).suggestion(for: workload) ?? "see mesh why without a name")
        }
        var refusals = RefusalList()
        for file in files {
            for flow in file.tail(bytes: Why.tailBytes) { refusals.add(flow, from: file) }
        }
        if let workload {
            for file in kept.filter({ !$0.isCalled(workload) }).prefix(Why.callersMaximum) {
                refusals.add(callsTo: workload, from: file, bytes: Why.tailBytes / 8)
            }
        }
        for instance in instances { refusals.count(instance) }
        let told = refusals.newestFirst.prefix(last).map { refusal in
            var refusal = refusal
            refusal.callee =
                instances.first { $0.workload == refusal.name("dst")?.description }?.configuration
            return refusal
        }
        let troubled = instances.filter { instance in workload.map { instance.isCalled($0) } ?? true }
        if options.json {
            var members = [JSON.Member(key: "refusals", value: .list(told.map(\.json)))]
            if let placed { members.append(.init(key: "hosts", value: placed.json)) }
            let troubles = troubled.compactMap(\.troubleJSON)
            if !troubles.isEmpty { members.append(.init(key: "states", value: .list(troubles))) }
            return Answer(text: "\(JSON.object(members))\n")
        }
        let states = troubled.map(\.toldTrouble).joined()
        guard !told.isEmpty else {
            let whose = workload.map { " of \($0)" } ?? ""
            return Answer(
                text: (placed?.text ?? "") + states + Table.visible("No refusal\(whose) is on record.") + "\n"
            )
        }
        let now = WallClock.now()
        return Answer(text: (placed?.text ?? "") + states + told.map { $0.text(at: now) }.joined())
    }

    /// Of each file: some hundred records.
    private static let tailBytes = 1 << 18
    /// Files of other workloads that are searched for calls to the named one, the last written first.
    private static let callersMaximum = 64
}
