// Explains the local end of a call between two pools. A link grants no right to query the other pool's sidecars.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

extension Explain {
    func explainForeignCaller(_ caller: PeerName) throws -> CommandOutput {
        let policy: CompiledPolicy? = try StoredPolicyReader.compiledPolicy(paths)
        // The caller's namespace belongs to another pool, so it says nothing about the callee's.
        let destination = try ExplainDestination(
            parsing: to, namespace: "default", ownPool: policy?.document.poolName)
        if case .channel = destination { throw ExplainDestination.channelError(reaching: caller) }
        guard case .workload(let peer, let port) = destination, let callee = peer.local else {
            throw CommandError.noLocalEnd(from: caller, to: to)
        }
        var others = RemoteFlowEndLookup(hosts, paths, policy)
        let ends: Ends = try Explain.calleeInstances(
            of: callee, among: try Instance.allRunning(in: paths), &others, policy)
        var explanation: AccessExplanation = try explainCallBetweenPools(
            from: caller, to: peer, port: port, localEnd: ends.known,
            request: try parsedRequest(to: destination), policy)
        if !ends.known.isEmpty { explanation.addUnresponsiveInstances(ends.silent) }
        return output(of: explanation, warning: others.warning)
    }

    /// - Parameter localEnd: the instances of the workload that is in this pool, which is either the caller or the callee.
    func explainCallBetweenPools(
        from caller: PeerName, to callee: PeerName, port: ServicePort, localEnd: [FlowParticipant],
        request: ExplainRequestArgument?, _ policy: CompiledPolicy?
    ) throws(CommandError) -> AccessExplanation {
        guard let pool = caller.pool ?? callee.pool, caller.nameInPool.mayCrossPools,
            callee.nameInPool.mayCrossPools
        else {
            throw CommandError(
                "\(caller) can't call \(callee): outside clients and mesh's own workloads stay inside their pool",
                fix: "name a workload of your own", exitCode: 64)
        }
        let (callers, callees): ([FlowParticipant], [FlowParticipant]) =
            caller.isForeign ? ([], localEnd) : (localEnd, [])
        var explanation = AccessExplanation(
            from: caller, callers, to: callee, callees, port: port, at: Explain.now)
        explanation.request = request
        if let policy { explanation.addNameBasedPolicyVerdictNote(policy, from: caller, to: callee, port) }
        guard let own = policy?.document.poolName,
            PoolLinks(of: try StoredPolicyReader.allPolicies(paths))[pool] != nil
        else {
            explanation.denyForMissingLink()
            explanation.add(notes: ["the pool \(pool) isn't linked; see mesh pool list"])
            return explanation
        }
        explanation.addHTTPRequestDecisions(of: callees, callerIdentities: [PolicySubject(caller)], at: port)
        func nameInOtherPool(_ name: PeerName) -> PeerName {
            PeerName(name.nameInPool, in: name.isForeign ? nil : own)
        }
        explanation.add(notes: [
            "only this pool's end was checked; for the other end, run mesh --pool \(pool) explain "
                + "\(nameInOtherPool(caller)) \(nameInOtherPool(callee)):\(port)"
        ])
        return explanation
    }
}

extension CommandError {
    static func noLocalEnd(from caller: PeerName, to destination: String) -> CommandError {
        CommandError(
            "neither \(caller) nor \(destination) is a workload of this pool",
            fix: "run the command in the caller's pool, with mesh --pool", exitCode: 64)
    }
}
