// A sample of an instance at one moment, from its sidecar's status and metrics.

import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

struct InstanceMetricsSample {
    let instance: Instance
    let peers: Int
    let flowsOpen: Int
    let opened: Double
    let sent: Double
    let received: Double
    let denied: Int
    let cut: Int
    /// The CPU time of the sidecar and its helper processes, in seconds.
    let processor: Double
    let memory: Int
    /// The program's own resource usage, whereas `processor` and `memory` measure the sidecar.
    var program = ProgramMetrics(.null)
    let recordsLost: Int
    let isPressed: Bool
    let requests: [HTTPRequestStatistics.Key: HTTPRequestStatistics]
    /// The time of the sample, in milliseconds of a monotonic clock.
    let takenAt: Int

    struct Rates {
        var opened: Double
        var sent: Double
        var received: Double
        /// The CPU usage, where 1 means one fully used core.
        var processor: Double
        var programProcessor: Double?
    }

    static func sampleAllInstances(in paths: MeshPaths) throws(CommandError) -> [InstanceMetricsSample] {
        let instances = try Instance.allRunning(in: paths)
        let answers = AdminClient.send(instances.map { ($0.socket, .get("/metrics")) })
        let host = HostMetrics(paths)
        return zip(instances, answers).map { instance, answer in
            var sample = InstanceMetricsSample(
                instance, metrics: (try? answer.get())?.text ?? "",
                at: MonotonicTime.millisecondsExcludingSuspend())
            sample.program = ProgramMetrics(instance, host)
            return sample
        }
    }

    init(_ instance: Instance, metrics: String, at time: Int) {
        self.instance = instance
        let sums = InstanceMetricsSample.metricTotals(of: metrics)
        peers = instance.report["peers"].list.count
        flowsOpen = instance.report["flows_open"].integer ?? 0
        opened = sums["tcp_open_total"] ?? 0
        sent = sums["tcp_write_bytes_total"] ?? 0
        received = sums["tcp_read_bytes_total"] ?? 0
        denied = InstanceMetricsSample.roundedInteger(sums["mesh_denied_total"])
        cut = InstanceMetricsSample.roundedInteger(sums["mesh_flows_cut_total"])
        let processes: [String] = ["process", "mesh_state", "mesh_http"]
        processor = processes.reduce(0) { $0 + (sums[$1 + "_cpu_seconds_total"] ?? 0) }
        memory = processes.reduce(0) {
            $0 + InstanceMetricsSample.roundedInteger(sums[$1 + "_resident_memory_bytes"])
        }
        recordsLost = InstanceMetricsSample.roundedInteger(sums["mesh_records_lost"])
        isPressed = (sums["mesh_records_pressed"] ?? 0) > 0
        requests = HTTPRequestStatistics.parseAll(fromMetrics: metrics)
        takenAt = time
    }

    private static func roundedInteger(_ value: Double?) -> Int { Int(exactly: (value ?? 0).rounded()) ?? 0 }

    /// Parses Prometheus text, and sums each metric over all its labels. Drops from the `records` and `disk` queues are summed as
    /// `mesh_records_lost`, and drops from other queues are ignored.
    private static func metricTotals(of metrics: String) -> [String: Double] {
        var sums: [String: Double] = [:]
        for line in metrics.split(separator: "\n") where !line.hasPrefix("#") {
            guard let space = line.lastIndex(of: " "), let value = Double(line[line.index(after: space)...])
            else { continue }
            var name = String(line.prefix { $0 != "{" && $0 != " " })
            if name == "mesh_queue_drops_total" {
                guard line.contains("\"records\"") || line.contains("\"disk\"") else { continue }
                name = "mesh_records_lost"
            }
            sums[name, default: 0] += value
        }
        return sums
    }

    /// Returns the baseline sample and the seconds since it. If `before` is nil or from another sidecar process, returns no
    /// baseline and the uptime.
    func baselineAndElapsedSeconds(since before: InstanceMetricsSample?) -> (
        old: InstanceMetricsSample?, seconds: Double
    ) {
        let isSame =
            before?.instance.report["sidecar_pid"] == instance.report["sidecar_pid"]
            && before?.processor ?? .infinity <= processor
        let old = isSame ? before : nil
        let seconds =
            old.map { Double(max(1, takenAt - $0.takenAt)) / 1000 }
            ?? Double(max(1, instance.report["uptime_seconds"].integer ?? 1))
        return (old, seconds)
    }

    func rates(since before: InstanceMetricsSample?) -> Rates {
        let (old, seconds): (InstanceMetricsSample?, Double) = baselineAndElapsedSeconds(since: before)
        return Rates(
            opened: (opened - (old?.opened ?? 0)) / seconds, sent: (sent - (old?.sent ?? 0)) / seconds,
            received: (received - (old?.received ?? 0)) / seconds,
            processor: (processor - (old?.processor ?? 0)) / seconds,
            programProcessor: program.cpuSeconds.map { ($0 - (old?.program.cpuSeconds ?? 0)) / seconds })
    }

    func json(since before: InstanceMetricsSample?) -> JSON {
        .object([
            "workload": .text(instance.workload), "instance": .text(instance.id),
            "state": .text(instance.state), "peers": .number(peers), "flows_open": .number(flowsOpen),
            "flows_opened": .number(InstanceMetricsSample.roundedInteger(opened)),
            "bytes_sent": .number(InstanceMetricsSample.roundedInteger(sent)),
            "bytes_recv": .number(InstanceMetricsSample.roundedInteger(received)), "denied": .number(denied),
            "cut": .number(cut),
            "cpu_ms": .number(InstanceMetricsSample.roundedInteger(processor * 1000)),
            "memory_bytes": .number(memory),
            "program": program.json,
            "records_lost": .number(recordsLost), "records_pressed": .bool(isPressed),
            "uptime_seconds": .number(instance.report["uptime_seconds"].integer ?? 0),
        ])
    }
}
