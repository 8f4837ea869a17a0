import ArgumentParser
import CLinuxShims
import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct Explain: Command {
    static let configuration = CommandConfiguration(
        commandName: "explain",
        abstract: "Show whether one workload may call another, and which rule decides.",
        discussion: """
            Fetches the rules from both running sidecars (calls and egress of FROM, serves and accepts of \
            TO, both certificates, and the signed policy that they report), and evaluates them as a sidecar \
            would. No connection is opened. Workloads on other hosts of the domain are queried there. For a \
            caller that has exited, its last rules are used.

            Exit codes: 0 allowed; 3 denied; 1 unknown: one side is not running or cannot be queried, and \
            the other side does not deny the call.

            To list a channel's allowed subscribers, run mesh explain shop channel:orders.new, or use \
            channel:orders.new@billing to check one subscriber. Clients outside the mesh are named \
            outside/clients: mesh explain outside/clients web:8080 checks the published ports that forward \
            to web:8080.

            Either workload may be in a linked pool, as POOL/NAMESPACE/NAME. Only this pool's end is then \
            checked, so the result is denied or unknown.
            """)

    @Argument(help: "The caller: NAME, NAMESPACE/NAME or an instance ID.", completion: .workloads)
    var from: String

    @Argument(
        help: ArgumentHelp(
            """
            The callee and its port: web:8080, shop/web:53/udp, an external host such as example.com:443, or \
            channel:NAME.
            """,
            valueName: "to:port"))
    var to: String

    @Option(
        help: ArgumentHelp(
            "Also check an HTTP request against the callee's rules: 'GET /items/7'.", valueName: "request"))
    var request: String?

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    var paths: MeshPaths { options.directories.paths }

    func makeOutput() throws -> CommandOutput {
        guard let caller = WorkloadArgument.peer(from, in: paths) else { return try explainLocalCaller(from) }
        return try caller.isForeign ? explainForeignCaller(caller) : explainLocalCaller(caller.description)
    }

    private func explainLocalCaller(_ from: String) throws -> CommandOutput {
        let all = try Instance.allRunning(in: paths)
        let callers = all.filter { $0.matchesName(from) }
        let policy = try StoredPolicyReader.compiledPolicy(paths)
        var others = RemoteFlowEndLookup(hosts, paths, policy)
        var own = Explain.queryAccessDecisionInputs(of: callers, policy: policy)
        if callers.isEmpty { own.known = try others.runningElseExitedCallers(named: from) }
        var guests: [GuestInstance] = GuestInstance.instances(matching: from, in: paths)
        let found: [String] = callers.map(\.workload) + own.known.map { "\($0.end.configuration.workload)" }
        let caller = try Explain.resolveWorkloadName(
            from, matches: found.isEmpty ? guests.map(\.workload.description) : found)
        let destination = try ExplainDestination(
            parsing: to, namespace: caller == .outsideClients ? "default" : caller.namespace,
            ownPool: policy?.document.poolName)
        let request: ExplainRequestArgument? = try parsedRequest(to: destination)
        var explanation: AccessExplanation
        switch destination {
        case .channel(let channel, let subscriber):
            return try explainChannel(channel, from: caller, own, to: subscriber, all, policy)
        case .outside(let host, let port):
            explanation = AccessExplanation(
                from: caller, own.known, outside: host, port: port, at: Explain.addressScope(of: host))
            if let configuration = own.known.first?.end.configuration {
                explanation.add(
                    notes: EgressEntryChecks.missingEgressEntries(configuration, only: host).map(
                        \.error.description))
            }
        case .workload(let peer, let port):
            guard let callee = peer.local else {
                explanation = try explainCallBetweenPools(
                    from: PeerName(caller), to: peer, port: port, localEnd: own.known, request: request,
                    policy)
                break
            }
            guard caller != .outsideClients else {
                explanation = try Explain.explainAccessFromOutsideMesh(
                    clients: caller, to: callee, port: port, request: request, localInstances: all,
                    policy: policy, paths: paths
                ) {
                    try others.runningInstances(named: callee.description)
                }
                break
            }
            let theirs: Ends = try Explain.calleeInstances(of: callee, among: all, &others, policy)
            own.known = own.known.map { $0.adoptingPolicyStateIfExited(from: theirs.known.first) }
            explanation = AccessExplanation(
                from: PeerName(caller), own.known, to: peer, theirs.known, port: port, at: Explain.now)
            explanation.request = request
            guests += GuestInstance.instances(matching: callee.description, in: paths)
            explanation.addHTTPRequestDecisions(
                of: theirs.known, callerIdentities: [own.known.first?.end.subject ?? PolicySubject(caller)],
                at: port)
            if !theirs.known.isEmpty { explanation.addUnresponsiveInstances(theirs.silent) }
            if own.known.isEmpty || theirs.known.isEmpty, let policy {
                explanation.addNameBasedPolicyVerdictNote(policy, from: PeerName(caller), to: peer, port)
            }
        }
        explanation.guests = guests
        if !own.known.isEmpty { explanation.addUnresponsiveInstances(own.silent) }
        return output(of: explanation, warning: others.warning)
    }

    func output(of explanation: AccessExplanation, warning: String) -> CommandOutput {
        CommandOutput(
            text: options.json ? "\(explanation.json)\n" : explanation.text, exitCode: explanation.exitCode,
            warning: warning)
    }

    /// Returns the callee's instances on this host, or else those on the other hosts.
    static func calleeInstances(
        of callee: WorkloadName, among all: [Instance], _ others: inout RemoteFlowEndLookup,
        _ policy: CompiledPolicy?
    ) throws -> Ends {
        var ends: Ends = queryAccessDecisionInputs(
            of: all.filter { $0.workload == callee.description }, policy: policy)
        if ends.known.isEmpty { ends.known = try others.runningInstances(named: callee.description) }
        return ends
    }

    func parsedRequest(to destination: ExplainDestination) throws(CommandError)
        -> ExplainRequestArgument?
    {
        guard let request else { return nil }
        guard case .workload(_, let port) = destination, port.protocol == .tcp else {
            throw CommandError(
                "--request applies to a workload's TCP port, not to \(to)", fix: "remove --request")
        }
        return try ExplainRequestArgument(parsing: request)
    }

    /// Returns the workload name that `text` refers to. `found` holds the workload names of the instances that match `text`. If
    /// `found` is empty, `text` itself is parsed as the name. Throws if several workloads match.
    private static func resolveWorkloadName(_ text: String, matches found: [String]) throws(CommandError)
        -> WorkloadName
    {
        let names = Set(found).sorted()
        guard names.count <= 1 else {
            throw CommandError(
                "\"\(text)\" matches several workloads", fix: "use one of: \(names.joined(separator: ", "))")
        }
        return try WorkloadName(argument: names.first ?? text)
    }

    /// Returns the access decision inputs that these instances report, and the names of the instances that don't report them.
    static func queryAccessDecisionInputs(
        of instances: [Instance], policy: CompiledPolicy?
    ) -> (known: [FlowParticipant], silent: [String]) {
        let ends = InspectionQueryHandler.instanceReports(for: instances).map {
            FlowParticipant(told: $0, policy)
        }
        let silent = zip(instances, ends).filter { $1 == nil }.map { "\($0.0.workload) (\($0.0.label))" }
        return (ends.compactMap { $0 }, silent)
    }

    /// Classifies an address as this host's, on a local link, or remote. The user-space stack does the same kernel lookup, which
    /// sends no packets. A name or an IPv6 address counts as remote.
    private static func addressScope(of host: String) -> AddressScope {
        guard let address = IPv4Address(host) else { return .elsewhere }
        return switch mesh_address_place(address.number.bigEndian) {
        case Int32(MESH_PLACE_ELSEWHERE): .elsewhere
        case Int32(MESH_PLACE_LINK): .link
        default: .host
        }
    }

    static var now: Now {
        Now(
            monotonic: MonotonicTime(
                nanoseconds: UInt64(clamping: MonotonicTime.millisecondsExcludingSuspend()) * 1_000_000),
            wall: WallTime(seconds: Int64(WallTime.currentSeconds())))
    }
}
