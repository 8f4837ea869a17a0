import ArgumentParser
import HostSupport
import ReplicatedState

struct StateVerify: Command {
    static let configuration = CommandConfiguration(
        commandName: "verify",
        abstract: "Check a state's files for damage.",
        discussion: """
            Verifies the checksum of every record and snapshot chunk, without changing anything. An \
            interrupted write at the end of the log does not count as damage: it was never acknowledged, and \
            is discarded at the next start.

            Exit codes: 0 intact; 1 a file is damaged, or the log cannot be opened; 2 the state does not \
            exist or cannot be read.
            """)

    @Argument(
        help: "A workload (checks all its replicas on this host), or a replica directory (/… or ./…).",
        completion: .workloads)
    var subject: String

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let slots = try StateCommandTarget(subject, in: options.directories.paths).replicaDirectories()
        let verdicts = try slots.map { (slot) throws(CommandError) in try ReplicaVerificationResult(slot) }
        guard verdicts.contains(where: \.holdsState) else {
            throw CommandError(
                "\(subject) holds no state",
                fix: "specify a workload that has a state, or a replica directory",
                exitCode: 2)
        }
        let isWhole = verdicts.allSatisfy(\.isIntact)
        let json = JSON.object(["whole": .bool(isWhole), "replicas": .list(verdicts.map(\.json))])
        return CommandOutput(
            text: options.json ? "\(json)\n" : verdicts.map(\.text).joined(separator: "\n"),
            exitCode: isWhole ? 0 : 1)
    }
}

/// The result of verifying a replica's directory.
struct ReplicaVerificationResult {
    private let directory: String
    private let report: StateVerificationReport

    init(_ directory: String) throws(CommandError) {
        self.directory = directory
        report = try StateVerificationReport(reading: directory)
    }

    /// Whether the directory contains a state store. A rejected launch may leave a directory without one.
    var holdsState: Bool { !report.files.isEmpty || report.opening != nil || report.refusal != nil }

    /// Whether the log is undamaged. A torn final record isn't damage, because it is expected after a crash.
    var isIntact: Bool { report.refusal == nil && report.opening?.damage == nil }

    var text: String {
        var text = "\(directory)\n"
        for file in report.files {
            let records = file.records.map { "\($0.lowerBound) to \($0.upperBound)" } ?? "none"
            text += "  \(file.name): \(file.bytes) bytes, records \(records)"
            text += file.fault.map { "; \($0)" } ?? ""
            text += "\n"
        }
        // Don't list the file `replica`, which holds the replica's name and is expected although it isn't part of the log.
        for other in report.others where other != "replica" { text += "  \(other): not read\n" }
        return text + "  \(conclusion)\n"
    }

    private var conclusion: String {
        if let refusal = report.refusal { return "damaged: \(refusal)" }
        guard let opening = report.opening else { return "holds no state yet" }
        return "intact: \(opening.last) records" + (report.wasClosedInOrder ? ", closed cleanly" : "")
    }

    var json: JSON {
        .object([
            "folder": .text(directory), "whole": .bool(isIntact),
            "closed_in_order": .bool(report.wasClosedInOrder),
            "records": report.opening.map { .number(String($0.last)) } ?? .null,
            "refusal": report.refusal.map { .text($0.description) } ?? .null,
            "files": .list(
                report.files.map { file in
                    .object([
                        "name": .text(file.name), "bytes": .number(String(file.bytes)),
                        "first": file.records.map { .number(String($0.lowerBound)) } ?? .null,
                        "last": file.records.map { .number(String($0.upperBound)) } ?? .null,
                        "fault": file.fault.map { .text($0) } ?? .null,
                    ])
                }),
        ])
    }
}
