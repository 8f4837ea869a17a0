import ArgumentParser
import HostClient
import HostSupport
import Primitives
import SidecarLogic
import Workloads

struct DrillCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drill", abstract: "Test the mesh's guarantees using canary flows.",
        subcommands: [DrillCut.self])
}

struct DrillCut: Command {
    static let configuration = CommandConfiguration(
        commandName: "cut",
        abstract: "Measure how quickly a running sidecar cuts flows after their permission is withdrawn.",
        discussion: """
            The workload's sidecar opens canary flows between two test identities, using real sessions, \
            permits and TCP. It then withdraws their permission, alternating between the caller's and the \
            callee's side. Each sample is the time from the withdrawal until both ends of the flow are cut. \
            Real flows aren't affected.

            Exit codes: 0 all canary flows were cut, and no data passed afterwards; 1 a flow was not cut, \
            data passed, or the drill failed.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME or an instance ID.", completion: .workloads)
    var workload: String

    @Option(help: "Number of cuts to measure per instance.") var samples: Int = 100

    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...Limits.drillSamplesMaximum).contains(samples) else {
            throw ValidationError(
                "--samples \(samples) is out of range; use 1 to \(Limits.drillSamplesMaximum)")
        }
    }

    func makeOutput() throws -> CommandOutput {
        var drill = DrillReport(workload: workload)
        // Drill the instances in sequence: sidecars of one host would skew each other's measurements.
        for instance in try Instance.instances(matching: workload, in: options.directories.paths) {
            let answers = AdminClient.send(
                [(instance.socket, .post("/drill", Array("\(samples)".utf8)))], timeout: DrillCut.timeout)
            switch answers[0] {
            case .success(let answer) where answer.isOK: drill.addInstanceResult(json: answer.json ?? .null)
            case .success(let answer): throw drillFailedError(on: instance, reason: answer.text)
            case .failure(let why):
                throw drillFailedError(on: instance, reason: "its sidecar " + why.description)
            }
        }
        guard let figures = DrillLatencyStatistics(drill.samples) else {
            throw CommandError(
                "the drill has no result: the sidecar reported no timings for closing its test flows",
                fix: "see the sidecar's log")
        }
        return CommandOutput(
            text: options.json ? "\(drill.summaryJSON(for: figures))\n" : drill.summaryText(for: figures),
            exitCode: drill.isClean ? 0 : 1)
    }

    /// The timeout for a drill, in milliseconds. A drill has a round for every `Limits.drillFlowsMaximum` samples. A step of a
    /// round may take five seconds, but is normally far shorter.
    private static let timeout = 120_000

    private func drillFailedError(on instance: Instance, reason what: String) -> CommandError {
        CommandError(
            "the drill on \(instance.workload) (\(instance.label)) failed: \(what)",
            fix: "see \(instance.directory)/\(MeshPaths.sidecarLogName)")
    }
}

/// The combined drill results of all instances of a workload.
struct DrillReport {
    let workload: String
    /// The measured times from withdrawing a flow's permission until the flow was closed, in nanoseconds.
    private(set) var samples: [UInt64] = []
    private var lastByte = 0
    private var bytesAfterCut = 0
    private var instances = 0
    private var flows = 0

    init(workload: String) { self.workload = workload }

    mutating func addInstanceResult(json told: JSON) {
        instances += 1
        samples += told["samples_ns"].list.compactMap { $0.integer.flatMap { UInt64(exactly: $0) } }
        lastByte = max(lastByte, told["last_byte_max_ns"].integer ?? 0)
        bytesAfterCut += told["bytes_after_cut"].integer ?? 0
        flows += told["flows_open"].integer ?? 0
    }

    var isClean: Bool { bytesAfterCut == 0 }

    private static func millisecondsText(_ nanoseconds: UInt64) -> String {
        HumanReadable.milliseconds(microseconds: Int(nanoseconds / 1000))
    }

    func summaryText(for figures: DrillLatencyStatistics) -> String {
        let verdict =
            isClean
            ? "no data passed after a revocation"
            : "\(bytesAfterCut) BYTES MOVED after a cut"
        return Table.sanitized(
            "\(workload): revoked access for \(figures.samples) test connections, "
                + "which closed after p50 \(DrillReport.millisecondsText(figures.p50)) ms, "
                + "p99 \(DrillReport.millisecondsText(figures.p99)) ms, "
                + "max \(DrillReport.millisecondsText(figures.maximum)) ms; \(verdict); "
                + "the workload's \(flows) real connections weren't part of the drill") + "\n"
    }

    /// Returns the results as a flat JSON object.
    func summaryJSON(for figures: DrillLatencyStatistics) -> JSON {
        .object([
            "samples": .number(figures.samples),
            "p50_ms": .number(DrillReport.millisecondsText(figures.p50)),
            "p99_ms": .number(DrillReport.millisecondsText(figures.p99)),
            "max_ms": .number(DrillReport.millisecondsText(figures.maximum)),
            "last_byte_max_ms": .number(DrillReport.millisecondsText(UInt64(max(0, lastByte)))),
            "bytes_after_cut": .number(bytesAfterCut), "instances": .number(instances),
            "flows_open": .number(flows), "workload": .text(workload),
        ])
    }
}
