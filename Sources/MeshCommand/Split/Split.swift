import ArgumentParser
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct Split: Command {
    static let configuration = CommandConfiguration(
        commandName: "split",
        abstract: "Divide a workload's flows among its versions: mesh policy split web 1.4=95 2.0=5.",
        discussion: """
            Applies to all callers in the domain: it adds the shares to the policy, and signs it (needs this host's \
            policy key). 2 matches versions such as 2.0 and 2.1.3. Shares are relative to \
            their sum. Without shares it shows the current ones, and where flows have gone since.

            Exit codes: 0 in force here, or shown; 1 not signed, not taken, or there are no shares.
            """)

    @Argument(help: "NAME or NAMESPACE/NAME.", completion: .workloads) var workload: String
    @Argument(help: ArgumentHelp("VERSION=SHARE, such as 2.0=5.", valueName: "share")) var shares: [String] =
        []
    @Flag(help: "End it: any version takes any flow again.") var clear = false
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard !clear || shares.isEmpty else { throw ValidationError("--clear and shares exclude each other") }
    }

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let name = try WorkloadName(argument: workload)
        let given = try SplitGrammar.shares(shares)
        guard clear || !given.isEmpty else { return try SplitReport(name, paths).answer(json: options.json) }
        var draft = try PolicyDraft(following: paths)
        if clear, !draft.document.splits.contains(where: { $0.workload == name }) {
            let others = draft.document.splits.map(\.workload.description).joined(separator: ", ")
            throw CommandError(
                "\(name) has no shares", fix: others.isEmpty ? "nothing has" : "there are some of \(others)")
        }
        draft.document.splits.removeAll { $0.workload == name }
        if !clear { draft.document.splits.append(TrafficSplit(name, given, since: draft.document.issuedAt)) }
        let rollout = try PolicyRollout(try draft.signed(), paths, within: 10)
        let done = clear ? "\(name) is no longer split" : "\(name) is split, \(SplitGrammar.percent(given))"
        var answer = rollout.answer(done, notes: draft.notes, json: options.json)
        if !clear { answer.warning += try SplitReport(name, paths).warning(of: given) }
        return answer
    }
}

enum SplitGrammar {
    static func shares(_ words: [String]) throws(CommandError) -> [TrafficSplit.Share] {
        var shares: [TrafficSplit.Share] = []
        for word in words {
            let parts = word.split(separator: "=", omittingEmptySubsequences: false).map(String.init)
            let number = parts.last.map { $0.hasSuffix("%") ? String($0.dropLast()) : $0 } ?? ""
            guard parts.count == 2, let version = VersionPrefix(parts[0]), let weight = UInt32(number),
                weight <= 1_000_000
            else {
                throw CommandError(
                    "\"\(word)\" is no share", fix: "write VERSION=SHARE with a whole number, such as 2.0=5",
                    exitCode: 64)
            }
            guard !shares.contains(where: { VersionPrefix($0.version) == version }) else {
                throw CommandError("\(parts[0]) stands twice", fix: "give it one share", exitCode: 64)
            }
            shares.append(.init(parts[0], weight))
        }
        guard shares.isEmpty || shares.contains(where: { $0.weight > 0 }) else {
            throw CommandError(
                "no version has a share", fix: "give one at least more than 0, or end it with --clear",
                exitCode: 64)
        }
        guard shares.count <= Limits.splitSharesMaximum else {
            throw CommandError(
                "\(shares.count) versions are too many", fix: "name \(Limits.splitSharesMaximum) at most",
                exitCode: 64)
        }
        return shares
    }

    /// `1.4: 95 %, 2.0: 5 %`, whatever the shares' sum is.
    static func percent(_ shares: [TrafficSplit.Share]) -> String {
        let whole = shares.reduce(0) { $0 + Int($1.weight) }
        return shares.map { "\($0.version): \(percent(Int($0.weight), of: whole))" }.joined(separator: ", ")
    }

    /// With one digit behind the point, where it isn't 0.
    static func percent(_ part: Int, of whole: Int) -> String {
        guard whole > 0 else { return "-" }
        let tenths = (part * 1000 + whole / 2) / whole
        return tenths % 10 == 0 ? "\(tenths / 10) %" : "\(tenths / 10).\(tenths % 10) %"
    }
}

extension TrafficSplit {
    /// As `mesh policy split` takes them.
    var words: String { shares.map { "\($0.version)=\($0.weight)" }.joined(separator: " ") }
}
