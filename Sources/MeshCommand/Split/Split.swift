import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct Split: Command {
    static let configuration = CommandConfiguration(
        commandName: "split",
        abstract: "Split traffic among a workload's versions: mesh policy split web 1.4=95 2.0=5.",
        discussion: """
            Adds the shares to the policy and signs it, which requires a policy key on this host. The split \
            applies to all callers in the domain. Version 2 matches versions such as 2.0 and 2.1.3. Shares \
            are relative weights. Without shares, shows the current split and the actual distribution of \
            flows.

            Exit codes: 0 enforced on this host, or shown; 1 signing failed, the policy was rejected, or \
            there is no split.
            """)

    @Argument(help: "NAME or NAMESPACE/NAME.", completion: .workloads) var workload: String
    @Argument(help: ArgumentHelp("VERSION=SHARE, such as 2.0=5.", valueName: "share")) var shares: [String] =
        []
    @Flag(help: "Remove the split, so that any version can receive any flow.") var clear = false
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard !clear || shares.isEmpty else { throw ValidationError("--clear can't be combined with shares") }
    }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let name = try WorkloadName(argument: WorkloadArgument.local(workload, in: paths))
        let given = try TrafficShareSyntax.parseShares(shares)
        guard clear || !given.isEmpty else {
            return try TrafficSplitReport(name, paths).makeOutput(json: options.json)
        }
        var draft = try PolicyDraft(following: paths)
        if clear, !draft.document.splits.contains(where: { $0.workload == name }) {
            let others = draft.document.splits.map(\.workload.description).joined(separator: ", ")
            throw CommandError(
                "\(name) has no traffic split",
                fix: others.isEmpty ? "no splits are configured" : "splits exist for \(others)")
        }
        draft.document.splits.removeAll { $0.workload == name }
        if !clear { draft.document.splits.append(TrafficSplit(name, given, since: draft.document.issuedAt)) }
        let rollout = try LocalPolicyDistribution(try draft.signed(), paths, within: 10)
        let done =
            clear
            ? "removed the traffic split of \(name)"
            : "split the traffic to \(name) by version: \(TrafficShareSyntax.percentagesText(given))"
        var answer = rollout.makeCommandOutput(
            changeDescription: done, notes: draft.notes, json: options.json)
        if !clear {
            answer.warning += try TrafficSplitReport(name, paths).versionMismatchWarnings(for: given)
        }
        return answer
    }
}

enum TrafficShareSyntax {
    static func parseShares(_ words: [String]) throws(CommandError) -> [TrafficSplit.VersionWeight] {
        var shares: [TrafficSplit.VersionWeight] = []
        for word in words {
            let parts = word.split(separator: "=", omittingEmptySubsequences: false).map(String.init)
            let number = parts.last.map { $0.hasSuffix("%") ? String($0.dropLast()) : $0 } ?? ""
            guard parts.count == 2, let version = VersionPrefix(parts[0]), let weight = UInt32(number),
                weight <= 1_000_000
            else {
                throw CommandError(
                    "\"\(word)\" is not a valid share",
                    fix: "use VERSION=SHARE with an integer, such as 2.0=5",
                    exitCode: 64)
            }
            guard !shares.contains(where: { VersionPrefix($0.version) == version }) else {
                throw CommandError("\(parts[0]) is listed twice", fix: "give it one share", exitCode: 64)
            }
            shares.append(.init(parts[0], weight))
        }
        guard shares.isEmpty || shares.contains(where: { $0.weight > 0 }) else {
            throw CommandError(
                "no version has a share",
                fix: "set at least one share above 0, or remove the split with --clear",
                exitCode: 64)
        }
        guard shares.count <= Limits.splitSharesMaximum else {
            throw CommandError(
                "too many versions: \(shares.count)", fix: "specify at most \(Limits.splitSharesMaximum)",
                exitCode: 64)
        }
        return shares
    }

    /// Formats the shares as percentages of their sum, such as `1.4: 95 %, 2.0: 5 %`.
    static func percentagesText(_ shares: [TrafficSplit.VersionWeight]) -> String {
        let whole = shares.reduce(0) { $0 + Int($1.weight) }
        return shares.map { "\($0.version): \(percentageText(part: Int($0.weight), total: whole))" }.joined(
            separator: ", ")
    }

    /// Formats `part` as a percentage of `whole`, with one decimal place unless that digit is 0.
    static func percentageText(part: Int, total whole: Int) -> String {
        guard whole > 0 else { return "-" }
        let tenths = (part * 1000 + whole / 2) / whole
        return tenths % 10 == 0 ? "\(tenths / 10) %" : "\(tenths / 10).\(tenths % 10) %"
    }
}

extension TrafficSplit {
    /// The shares as `VERSION=WEIGHT` arguments for `mesh policy split`.
    var argumentText: String { shares.map { "\($0.version)=\($0.weight)" }.joined(separator: " ") }
}
