import ArgumentParser
import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SystemIO
import Workloads

struct RecordsVerify: Command {
    static let configuration = CommandConfiguration(
        commandName: "verify",
        abstract: "Check flow records for tampering.",
        discussion: """
            Each line has a hash of itself and the previous line, even across rotated files, so a changed, \
            removed, inserted or moved line is reported with its file and line number. The sidecar signs the \
            chain with its current certificate at startup, every 64 lines or every minute, and at exit. This \
            exposes a rewritten series and identifies the signer. If a sidecar was killed, its last lines \
            are unsigned, and truncation after the last signature cannot be detected (a running sidecar is \
            asked for its line count). This is reported as a note, or as a failure with --strict.

            Exit codes: 0 intact; 1 records are changed, missing, moved, incomplete or incorrectly signed; 2 \
            unreadable file or unknown name.
            """)

    @Argument(
        help: """
            A records file (its older, rotated files are also checked), NAME, NAMESPACE/NAME or an instance \
            (default: all of this user's records).
            """, completion: .workloads)
    var subject: String?

    @Flag(help: "Require the records of an exited instance to end with its closing signature.")
    var strict = false

    @Option(
        name: .customLong("bundle"),
        help: ArgumentHelp(
            """
            Additional trust bundle for verifying signers, such as one from another host or from before a \
            root rotation. May be repeated.
            """, valueName: "file"), completion: .file())
    var bundleFiles: [String] = []

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let written = SidecarRecordLineCounts(in: options.directories.paths)
        let bundles = try trustBundles()
        let verdicts = try selectedRecordSeries().map { (series) throws(CommandError) in
            try RecordSeriesVerification(
                FlowRecordSeriesReader(series.base), written: written.linesWritten(to: series),
                bundles: bundles,
                mustEnd: strict && !written.isSidecarRunning(for: series))
        }
        let isIntact = verdicts.allSatisfy(\.isIntact)
        let json = JSON.object(["intact": .bool(isIntact), "series": .list(verdicts.map(\.json))])
        let text =
            verdicts.isEmpty ? "There are no records.\n" : verdicts.map(\.text).joined()
        return CommandOutput(text: options.json ? "\(json)\n" : text, exitCode: isIntact ? 0 : 1)
    }

    /// Returns the trust domain's own trust bundle, if there is one, and those given with `--bundle`.
    private func trustBundles() throws(CommandError) -> [TrustBundle] {
        let own = options.directories.paths.trustBundleFile
        let paths = (FileStatus(own) == nil ? [] : [own]) + bundleFiles
        return try paths.map { (path) throws(CommandError) in
            let bytes = try FileContent.read(path, atMost: Limits.trustBundleBytesMaximum + 1)
            do { return try TrustBundle(canonical: bytes) } catch {
                throw CommandError(
                    "\(path) isn't a trust bundle: \(error)",
                    fix: "specify a copy of trust/bundle from a state directory",
                    exitCode: 2)
            }
        }
    }

    private func selectedRecordSeries() throws(CommandError) -> [RotatedFlowRecordFiles] {
        let files = FlowRecordFile.all(in: options.directories.paths)
        guard let subject else { return RotatedFlowRecordFiles.groupedByInstance(files) }
        if let status = FileStatus(subject), !status.isDirectory {
            return [RotatedFlowRecordFiles(holding: subject)]
        }
        let found = RotatedFlowRecordFiles.groupedByInstance(files.filter { $0.matchesName(subject) })
        guard !found.isEmpty else {
            throw CommandError(
                "\"\(subject)\" is neither a records file nor a workload with records in "
                    + "\(options.directories.paths.state)/records",
                fix: "use one of: \(Set(files.map(\.workload)).sorted().joined(separator: ", "))",
                exitCode: 2)
        }
        return found
    }
}

/// The number of record lines that each running sidecar reports having written. Query this before reading the files, so that they
/// contain at least that many lines.
struct SidecarRecordLineCounts {
    private var counts: [String: Int] = [:]
    private var running: Set<String> = []

    init(in paths: MeshPaths) {
        let directories = FileBytes.entryNames(inDirectory: paths.instancesDirectory)
        func answers(to route: String) -> [SidecarAdminResponse?] {
            AdminClient.send(
                directories.map {
                    ("\(paths.instancesDirectory)/\($0)/\(MeshPaths.adminSocketName)", .get(route))
                }
            ).map { try? $0.get() }
        }
        let name = "mesh_records_lines_total "
        for (directory, (metrics, status)) in zip(
            directories, zip(answers(to: "/metrics"), answers(to: "/status")))
        {
            guard let metrics else { continue }
            running.insert(directory)
            // The successive gateways of a host share a directory, so only the whole id tells their records apart.
            guard let instance = status?.json?["instance"].text else { continue }
            let line = metrics.text.split(separator: "\n").first { $0.hasPrefix(name) }
            counts[instance] = line.flatMap { Int($0.dropFirst(name.count)) }
        }
    }

    /// Returns the number of lines that the sidecar has written to the log files in `series`, or nil if no running sidecar
    /// reports the number.
    func linesWritten(to series: RotatedFlowRecordFiles) -> Int? {
        counts[series.instance]
    }

    func isSidecarRunning(for series: RotatedFlowRecordFiles) -> Bool {
        running.contains(String(series.instance.prefix(16)))
    }
}

/// The result of verifying a series of rotated flow record files.
struct RecordSeriesVerification {
    private let series: RotatedFlowRecordFiles
    private let chain: RecordChainVerifier
    private let signatures: RecordSignatureVerifier
    private let missingAtEnd: Int
    /// A sidecar may delete the flow logs of other instances. This lists a note for each such deletion by the sidecar that wrote
    /// these files, up to `removalsMaximum`.
    private let removals: [String]
    /// Whether the log files lack the sidecar's closing signature, although one is required.
    private let lacksEnd: Bool

    /// Verifies the hash chain and the signatures of the open record files.
    ///
    /// - Parameters:
    ///   - written: the number of lines that the sidecar reports having written, or nil if no running sidecar reports it.
    ///   - mustEnd: whether verification fails if the closing signature is missing.
    init(
        _ open: FlowRecordSeriesReader, written: Int?, bundles: [TrustBundle], mustEnd: Bool
    ) throws(CommandError) {
        series = open.series
        var chain = RecordChainVerifier(mayLackBeginning: series.mayLackBeginning)
        var signatures = RecordSignatureVerifier(
            bundles: bundles, instance: series.instance, mayLackBeginning: series.mayLackBeginning)
        var removals: [String] = []
        try open.forEachNumberedLine { line, end, file, number in
            if FlowRecordLine.isRecordsRemovedNotice(line),
                removals.count < RecordSeriesVerification.removalsMaximum
            {
                removals.append(
                    RecordSeriesVerification.describeRetentionDeletion(JSON(parsing: Array(line)) ?? .null))
            }
            let before = chain.previous ?? RecordChainVerifier.beginning
            chain.verifyLine(line, end, file: file, number: number)
            signatures.verifyLine(line, end, after: before, file: file, number: number)
        }
        chain.finish()
        self.signatures = signatures
        self.removals = removals
        lacksEnd = mustEnd && chain.lines > 0 && !signatures.isEnded
        if chain.needsPredecessorSearch {
            try open.forEachNumberedLine { line, _, file, number in
                chain.markMovedLines(chainedTo: line, file: file, number: number)
            }
        }
        self.chain = chain
        // Skip the comparison with the sidecar's line count if the oldest log files may have been deleted, because that count
        // includes their lines.
        missingAtEnd = series.mayLackBeginning ? 0 : max(0, (written ?? 0) - chain.lines)
    }

    private static let removalsMaximum = 16

    private static func describeRetentionDeletion(_ line: JSON) -> String {
        "the sidecar removed the records of \(line["instances"].integer ?? 0) ended instances of "
            + "\(line["workload"].text ?? "?"), up to \(line["until"].text ?? "?"): retention limit "
            + "reached (records-kept)"
    }

    var isIntact: Bool { findings.isEmpty }

    private struct Finding {
        var file: Int
        var line: Int
        var kind: String
        var what: String
    }

    private var findings: [Finding] {
        var found = chain.breaks.map {
            Finding(file: $0.file, line: $0.line, kind: $0.kind.rawValue, what: breakDescription($0))
        }
        found += signatures.findings.map {
            Finding(file: $0.file, line: $0.line, kind: $0.kind.rawValue, what: $0.what)
        }
        found.sort { ($0.file, $0.line, $0.kind) < ($1.file, $1.line, $1.kind) }
        let last = series.paths.count - 1
        if missingAtEnd > 0 {
            found.append(
                Finding(file: last, line: chain.lines + 1, kind: "cut-off", what: missingLinesMessage))
        }
        if lacksEnd {
            found.append(
                Finding(file: last, line: chain.lines + 1, kind: "unsigned-end", what: unsignedEndMessage))
        }
        return found
    }

    private var findingCount: Int {
        chain.breakCount + signatures.findingCount + (missingAtEnd > 0 ? 1 : 0) + (lacksEnd ? 1 : 0)
    }

    private var unsignedEndMessage: String {
        "the end isn't signed: the sidecar was killed, or lines after the last signature were cut off or "
            + "changed"
    }

    private func filePath(at file: Int) -> String {
        series.paths.indices.contains(file) ? series.paths[file] : "?"
    }

    private func breakDescription(_ found: RecordChainVerifier.ChainBreak) -> String {
        switch found.kind {
        case .changed:
            if found.line > 1 {
                return "the line was changed, or lines between it and the one before are missing"
            }
            return found.file == 0
                ? "not the original first line: the line was changed, or lines before it are missing"
                : "the line doesn't follow the end of \(filePath(at: found.file - 1)): that file was truncated, "
                    + "a file in between is missing, or the line was changed"
        case .moved:
            let (file, line) = found.follows ?? (0, 0)
            return "lines were moved, inserted or repeated: this line was written after line \(line)"
                + (file == found.file ? "" : " of \(filePath(at: file))")
        case .unreadable: return "not a record with a hash: the line was changed or inserted"
        case .torn:
            return "incomplete line: truncated, or partly written when the sidecar or the machine crashed"
        case .begunAgain:
            return
                "the chain starts over: lines are missing, or a replacement sidecar could not resume the "
                + "chain"
        }
    }

    private var missingLinesMessage: String {
        "\(missingAtEnd) lines are missing at the end: the sidecar reports that it wrote "
            + "\(chain.lines + missingAtEnd)"
    }

    private var notes: [String] {
        var notes = removals
        if !chain.isFirstLineProved, signatures.count == 0 {
            notes.append(
                "the oldest line's content can't be verified: earlier files were removed by rotation")
        }
        if signatures.count > 0, !signatures.hasTrustBundle {
            notes.append("cannot verify the signer: there is no trust bundle here; specify one with --bundle")
        }
        let isSigned = signatures.count > 0 || signatures.hasTrustBundle
        if chain.lines > 0, isSigned, !signatures.isEnded, !lacksEnd {
            let count = signatures.unsignedTail
            notes.append(
                count == 0
                    ? "no closing signature: lines may follow, or were cut off"
                    : "the last \(count) lines aren't signed (yet), and lines after them may have been "
                        + "cut off"
            )
        }
        return notes
    }

    private var signersText: String {
        guard signatures.count > 0 else { return "" }
        return ", signed \(signatures.count) times by \(signatures.signers.joined(separator: ", "))"
    }

    var text: String {
        let files = series.paths.count == 1 ? "1 file" : "\(series.paths.count) files"
        let head = "\(series.workload) (\(series.label)): \(chain.lines) lines in \(files)\(signersText), "
        let findings = findings
        var lines = [head + (findings.isEmpty ? "intact" : "NOT intact")]
        lines += findings.map {
            $0.kind == "cut-off" || $0.kind == "unsigned-end"
                ? "  \(filePath(at: $0.file)): \($0.what)"
                : "  \(filePath(at: $0.file)):\($0.line): \($0.what)"
        }
        if findingCount > findings.count {
            lines.append("  and \(findingCount - findings.count) more problems")
        }
        lines += notes.map { "  note: \($0)" }
        return lines.map { Table.sanitized($0) + "\n" }.joined()
    }

    var json: JSON {
        let found = findings.map { found in
            JSON.object([
                "file": .text(filePath(at: found.file)), "line": .number(found.line),
                "kind": .text(found.kind),
                "what": .text(found.what),
            ])
        }
        return .object([
            "workload": .text(series.workload), "instance": .text(series.instance),
            "files": .list(series.paths.map(JSON.text)), "lines": .number(chain.lines),
            "signatures": .number(signatures.count), "signers": .list(signatures.signers.map(JSON.text)),
            "certificates": .number(signatures.serials.count), "closed": .bool(signatures.isEnded),
            "unsigned_lines": .number(signatures.unsignedTail),
            "intact": .bool(isIntact), "findings": .list(found), "findings_total": .number(findingCount),
            "notes": .list(notes.map(JSON.text)),
        ])
    }
}
