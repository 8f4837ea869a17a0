import ArgumentParser
import HostClient
import HostSupport
import Identity

struct Ping: Command {
    static let configuration = CommandConfiguration(
        commandName: "ping",
        abstract: "Test connectivity to a workload: path, session, round-trip time and permissions.",
        discussion: """
            Tests from each workload running on this host that lists the target in its calls, or is called \
            by it. Its sidecar opens a session if needed, and measures the round-trip time over that \
            session. No flow is opened.

            Exit codes: 0 reachable, and a port is allowed; 3 reachable, but all ports are denied; 1 \
            unreachable, or no local workload is a peer of the target.
            """)

    @Argument(
        help:
            "NAME, NAMESPACE/NAME or POOL/NAMESPACE/NAME; the namespace defaults to that of the source workload."
    )
    var target: String

    @Option(
        help: "Test only from this workload: NAME, NAMESPACE/NAME or an instance ID.", completion: .workloads)
    var from: String?

    @Option(
        name: [.customShort("c", allowingJoined: true), .long], help: "Number of round trips to measure.")
    var count: Int = 3

    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...100).contains(count) else {
            throw ValidationError("--count \(count) is out of range; use 1 to 100")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let instances =
            try from.map { (name) throws(CommandError) in try Instance.instances(matching: name, in: paths) }
            ?? Instance.allRunning(in: paths)
        let peer: String? = WorkloadArgument.peer(target, in: paths)?.description
        let askers = instances.compactMap { instance in
            (peer ?? qualifiedTargetName(relativeTo: instance)).flatMap {
                $0 == instance.workload ? nil : (instance, $0)
            }
        }
        var reports: [PingReport] = []
        for (instance, name) in askers where !Ping.isConnectedOrNotCallee(instance, to: name) {
            StandardError.write(
                Table.sanitized(
                    "mesh: waiting up to 4 s for \(instance.workload), a local client of \(name), to connect and send the ping"
                )
                    + "\n")
        }
        for round in 0..<count {
            // Stop if the previous round reached nothing, because an immediate retry would probably fail too.
            if round > 0, !reports.contains(where: \.isReached) { break }
            let answers = AdminClient.send(
                askers.map { ($0.0.socket, .post("/ping", Array($0.1.utf8))) }, timeout: Ping.timeout)
            for (index, result) in answers.enumerated() {
                if reports.count <= index { reports.append(PingReport(askers[index].0, askers[index].1)) }
                reports[index].addPingResult(result)
            }
        }
        let reached: [Int] = reports.indices.filter { reports[$0].isReached }
        let large = AdminClient.send(
            reached.map { (askers[$0].0.socket, .post("/ping/large", Array(askers[$0].1.utf8))) },
            timeout: Ping.timeout)
        for (index, result) in zip(reached, large) { reports[index].addLargePingResult(result) }
        reports.removeAll { $0.isOutsider && from == nil }
        guard !reports.isEmpty else {
            throw CommandError(
                "no workload that runs here calls \(target), or is called by it",
                fix: "see mesh status for running workloads, and mesh explain for permissions")
        }
        let exitCode = reports.map(\.exitCode).min { Ping.severityRank($0) < Ping.severityRank($1) } ?? 1
        if options.json {
            let list = JSON.list(reports.map(\.json))
            return CommandOutput(text: "\(JSON.object(["pings": list]))\n", exitCode: exitCode)
        }
        let texts = SessionPathFormatter(paths)
        return CommandOutput(text: reports.map { $0.text(texts) }.joined(separator: "\n"), exitCode: exitCode)
    }

    /// The ping timeout in milliseconds. A sidecar allows 4 s to establish a session, and 2 s for the reply.
    private static let timeout = 8_000

    /// Returns whether the instance is connected to `name`. Also returns true if `name` isn't one of its callees, because an
    /// instance never waits for a workload that it doesn't call.
    private static func isConnectedOrNotCallee(_ instance: Instance, to name: String) -> Bool {
        instance.report["calls"].list.first { $0["target"].text == name }
            .map { $0["state"].text == "connected" } ?? true
    }

    /// Ranks exit codes so that the worst outcome sorts first.
    private static func severityRank(_ exitCode: Int32) -> Int { [1: 0, 3: 1][exitCode] ?? 2 }

    /// Returns the target's `NAMESPACE/NAME`, defaulting to the instance's namespace, or nil if the name is invalid.
    private func qualifiedTargetName(relativeTo instance: Instance) -> String? {
        let parts = target.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        let namespace = instance.workload.split(separator: "/").first.map(String.init) ?? "default"
        let name = try? WorkloadName(
            namespace: parts.count == 2 ? parts[0] : namespace, name: parts[parts.count - 1])
        return parts.count <= 2 ? name?.description : nil
    }
}
