// Queries the sidecar of `mesh forward` about its callees: whether they are running and accept its calls, and which connections
// they have refused.

import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct ForwardStatus {
    let instance: Instance
    private let own: WorkloadName
    private let paths: MeshPaths
    /// The count at which each refusal was last reported.
    private var told: [String: Int] = [:]

    /// - Parameter launcher: the process id of the launcher whose sidecar is queried.
    init(_ own: WorkloadName, launcher: Int32, in paths: MeshPaths) throws(CommandError) {
        guard
            let instance = try Instance.allRunning(in: paths).first(where: {
                $0.report["launcher_pid"].integer == Int(launcher)
            })
        else {
            throw CommandError("this command's sidecar is not responding", fix: "see mesh check")
        }
        self.instance = instance
        self.own = own
        self.paths = paths
    }

    /// Throws if one of the ports can't be reached now. No flow is opened for the check.
    func requireReachable(_ ports: [ForwardedPort]) throws(CommandError) {
        if let reason = unreachableError(ports) { throw reason }
    }

    /// Returns an error that explains why one of the ports can't be reached now. Returns nil if all can, or if the sidecar
    /// doesn't answer.
    func unreachableError(_ ports: [ForwardedPort]) -> CommandError? {
        let answers = AdminClient.send(
            ports.map { (instance.socket, .post("/ping", Array($0.callee.description.utf8))) },
            timeout: ForwardStatus.timeout)
        for (port, answer) in zip(ports, answers) {
            guard case .success(let answer) = answer, answer.isOK, let told = answer.json else { continue }
            if let failure = errorFromPingResponse(for: port, response: told) { return failure }
        }
        return nil
    }

    /// The ping timeout in milliseconds. A sidecar allows 4 s to establish a session, and 2 s for the reply.
    private static let timeout = 8_000

    /// Returns the error that a ping result indicates for `port`, if any.
    ///
    /// - Parameter told: the sidecar's response to a ping of the port's workload.
    func errorFromPingResponse(for port: ForwardedPort, response told: JSON) -> CommandError? {
        let target = port.targetText(relativeTo: own.namespace)
        guard told["session"] != .null else {
            guard told["announced_at"].list.isEmpty else {
                return CommandError(
                    "cannot connect to \(target): "
                        + "\(told["problem"].text ?? told["state"].text ?? "no answer")",
                    fix: "see mesh ping \(port.callee) for the cause")
            }
            guard let callee = port.callee.local else {
                let rule: String = told["problem"].text ?? RefusalAdvice.notRunning
                return CommandError(
                    "cannot connect to \(target): \(rule)",
                    fix: adviceForRefusal(byRule: rule, port: port) ?? "see mesh check")
            }
            let known = KnownWorkloadNames(paths, (try? Instance.allRunning(in: paths)) ?? [])
            let near = known.contains(callee) ? nil : known.suggestion(for: port.callee.description)
            return CommandError(
                "\(port.calleeName) isn't running",
                fix: near ?? adviceForRefusal(byRule: RefusalAdvice.notRunning, port: port) ?? "start it")
        }
        let verdict = told["verdicts"].list.first {
            $0["port"].integer == Int(port.calleePort) && $0["protocol"].text == "tcp"
        }
        guard let verdict, verdict["verdict"].text != "allow" else { return nil }
        if verdict["verdict"].text == "down" {
            return CommandError(
                "nothing listens on port \(port.calleePort) of \(port.calleeName)",
                fix: adviceForRefusal(byRule: RefusalAdvice.down, port: port) ?? "start its program")
        }
        let told = verdict["rule"].text ?? ""
        let rule = told.ranges(of: "callee: ").last.map { String(told[$0.upperBound...]) } ?? told
        return CommandError(
            "\(own) is denied access to \(target): \(rule)",
            fix: adviceForRefusal(byRule: rule, port: port)
                ?? "see mesh explain \(own) \(port.callee):\(port.calleePort)",
            exitCode: 3)
    }

    private func adviceForRefusal(byRule rule: String, port: ForwardedPort) -> String? {
        var refusal = RefusalAdvice.RefusedAttempt(
            rule: rule, direction: .outbound, source: PeerName(own), destination: port.callee, address: "",
            port: port.calleePort)
        if port.callee.isForeign { refusal.ownPool = StoredPolicyReader.poolNameIfReadable(paths) }
        return RefusalAdvice(refusal)?.description
    }

    /// Returns the newly refused connections, worded as in `mesh why`. Each refusal is shown once, and again whenever its count
    /// doubles.
    mutating func takeUnreportedRefusalsText() -> String {
        var list = RefusedConnectionList()
        for file in FlowRecordFile.all(in: paths) where file.instance == instance.id {
            for flow in file.readLastFlows(bytes: 1 << 18) { list.addIfRefused(flow, from: file) }
        }
        let status = AdminClient.send(instance.socket, .get("/status"))
        if let report = (try? status.get())?.json {
            list.updateCountsFromSidecar(
                of: Instance(directory: instance.directory, status: .success(report)))
        }
        var text = ""
        for refusal in RefusedConnectionList.deduplicated(list.all).reversed() {
            let key = "\(refusal.attemptedDestination) \(refusal.rule)"
            // Report a refusal again only when its count has doubled, because a client may retry indefinitely.
            guard refusal.count >= max(1, 2 * (told[key] ?? 0)) else { continue }
            told[key] = refusal.count
            text += refusal.formattedMessage(at: WallTime.currentSeconds())
        }
        return text
    }
}
