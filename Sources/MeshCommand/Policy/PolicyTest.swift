import ArgumentParser
import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

struct PolicyTest: Command {
    static let configuration = CommandConfiguration(
        commandName: "test",
        abstract: "Check a policy file against this host's workloads, without applying it.",
        discussion: """
            With FROM and TO:PORT, prints the policy's verdict on that flow, using the workloads' \
            certificates if they run on this host, and otherwise only their names. Without them, lists the \
            open flows that the policy would cut. To include the workloads' own configurations, use mesh \
            explain.

            Exit codes: 0 the file is valid, and allows the flow or cuts no open flow; 3 it denies the flow, \
            or would cut an open flow; 2 invalid file.
            """)

    @OptionGroup var source: PolicyFileArgument
    @Argument(help: "The caller: NAME, NAMESPACE/NAME or POOL/NAMESPACE/NAME.", completion: .workloads)
    var from: String?
    @Argument(
        help: ArgumentHelp("The callee and its port: web:8080 or shop/web:53/udp.", valueName: "to:port"))
    var to: String?
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (from == nil) == (to == nil) else {
            throw ValidationError("specify both FROM and TO:PORT, or neither")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let file = try PolicyFileArgument.compile(source.file, paths)
        let changes = try PolicyChangeSimulation(to: file, paths)
        if let from, let to { return try evaluatePolicyForFlow(from: from, to: to, changes: changes) }
        let exitCode: Int32 = changes.lost.isEmpty || changes.isAudit ? 0 : 3
        var answer = changes.makeOutput(json: options.json, exitCode: exitCode)
        if !options.json { answer.text = "\(source.file) is valid\n" + answer.text }
        return answer
    }

    private func evaluatePolicyForFlow(from: String, to: String, changes: PolicyChangeSimulation) throws
        -> CommandOutput
    {
        let paths: MeshPaths = options.directories.paths
        let caller: PeerName =
            try WorkloadArgument.peer(from, in: paths) ?? PeerName(WorkloadName(argument: from))
        guard
            case .workload(let callee, let port) = try ExplainDestination(
                parsing: to, namespace: caller.local?.namespace ?? "default",
                ownPool: StoredPolicyReader.poolNameIfReadable(paths))
        else {
            throw CommandError(
                "\"\(to)\" is outside the mesh, where policies don't apply", fix: "see mesh explain",
                exitCode: 64)
        }
        guard !caller.isForeign || !callee.isForeign else {
            throw CommandError.noLocalEnd(from: caller, to: to)
        }
        let policy = changes.compiled
        var denied: PolicyVerdict?
        var allowed: PolicyVerdict?
        // Test every pair of the caller's and the callee's known certificates, because the policy may allow some pairs and deny
        // others, and a flow may be routed to a denied instance.
        for own in changes.subjects.subjects(of: caller) {
            for other in changes.subjects.subjects(of: callee) {
                let question = PolicyQuery.forInMeshFlow(
                    from: own, to: other, port: port,
                    isInspected: changes.isDeclaredHTTP(port, of: callee))
                let verdict = policy.verdict(question, at: WallAndSteadyTime(KeyFiles.nowInWholeSeconds()))
                if verdict.isAllowed { allowed = verdict } else { denied = denied ?? verdict }
            }
        }
        guard let verdict = denied ?? allowed else {
            throw CommandError("\"\(from)\" and \(to) match no instances", fix: "see mesh ps", exitCode: 64)
        }
        return formatVerdict(verdict, from: caller, to: callee, port: port, isAudit: changes.isAudit)
    }

    private func formatVerdict(
        _ verdict: PolicyVerdict, from: PeerName, to: PeerName, port: ServicePort, isAudit: Bool
    ) -> CommandOutput {
        let exitCode: Int32 = verdict.isAllowed ? 0 : 3
        let rule = verdict.rule ?? "no rule: both configurations decide"
        if options.json {
            let facts: JSON = .object([
                "from": .text(from.description), "to": .text(to.description),
                "port": .number(Int(port.port)), "protocol": .text(port.protocol.description),
                "allowed": .bool(verdict.isAllowed), "rule": verdict.rule.map(JSON.text) ?? .null,
                "audit": .bool(isAudit),
            ])
            return CommandOutput(text: "\(facts)\n", exitCode: exitCode)
        }
        let word = verdict.isAllowed ? "allowed" : isAudit ? "would be denied (audit)" : "denied"
        return CommandOutput(
            text: Table.sanitized("\(word): \(from) -> \(to):\(port), by \(rule)") + "\n", exitCode: exitCode)
    }
}
