import ArgumentParser
import HostClient
import HostSupport
import Inspection
import Workloads

struct Metrics: Command {
    static let configuration = CommandConfiguration(
        commandName: "metrics", abstract: "Export the metrics of all instances in Prometheus format.",
        discussion: """
            Without --listen, prints the metrics once. Each sample is labelled with its workload and \
            instance; mesh_instance_up shows which instances respond. Prometheus sets its own instance \
            label, so use mesh_instance in queries.

            Exit codes: 0 success; 1 an instance did not respond, or listening on the address failed.
            """)

    @Option(help: "Serve metrics on this address and port, such as 127.0.0.1:9464, until interrupted.")
    var listen: String?

    @OptionGroup var options: ReportOptions

    func run() throws {
        if let listen {
            let server = try MetricsServer(listen)
            StandardError.write("mesh: metrics at http://\(server.address)/metrics\n")
            let paths = options.directories.paths
            server.serve { try? Metrics.prometheusText(in: paths).text }
        }
        try makeOutput().emit()
    }

    func makeOutput() throws -> CommandOutput {
        let (text, isWhole) = try Metrics.prometheusText(in: options.directories.paths)
        guard options.json else { return CommandOutput(text: text, exitCode: isWhole ? 0 : 1) }
        let families = PrometheusText.parseFamilies(in: text).map { family in
            JSON.object([
                "name": .text(family.name), "type": .text(family.type), "help": .text(family.help),
                "samples": .list(family.samples.map(Metrics.json)),
            ])
        }
        return CommandOutput(
            text: "\(JSON.object(["families": .list(families)]))\n", exitCode: isWhole ? 0 : 1)
    }

    private static func json(_ sample: MetricSample) -> JSON {
        let labels = sample.labels.map { label in
            JSON.Member(key: label.name, value: JSON(parsing: Array(label.value.utf8)) ?? .text(label.value))
        }
        return .object([
            "name": .text(sample.name), "labels": .object(labels), "value": .text(sample.value),
        ])
    }

    /// Returns the metrics of the host and all its instances in Prometheus format, and whether every instance answered.
    static func prometheusText(in paths: MeshPaths) throws(CommandError) -> (text: String, isWhole: Bool) {
        let instances = try Instance.allRunning(in: paths)
        let answers = AdminClient.send(instances.map { ($0.socket, .get("/metrics")) })
        var parts: [(labels: [(name: String, value: String)], text: String)] = []
        var isWhole = true
        let host = HostMetrics(paths)
        for (instance, answer) in zip(instances, answers) {
            let text = (try? answer.get()).flatMap { $0.isOK ? $0.text : nil }
            if text == nil { isWhole = false }
            let up = """
                # HELP mesh_instance_up Whether the instance's sidecar answers.
                # TYPE mesh_instance_up gauge
                mesh_instance_up \(text == nil ? 0 : 1)

                """
            parts.append(
                (
                    [
                        ("workload", instance.workload), ("instance", instance.label),
                        ("mesh_instance", instance.label),
                    ], up + ProgramMetrics(instance, host).metrics + (text ?? "")
                ))
        }
        return (PrometheusText.mergedResponses(parts + [([], host.metrics)]), isWhole)
    }
}
