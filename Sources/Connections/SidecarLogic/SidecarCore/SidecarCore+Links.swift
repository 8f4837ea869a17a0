// Manages the sessions with other sidecars. The two sides exchange their policy versions, renew the expiring permissions of their
// flows, and tell each other which ports may be called.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    mutating func handleSessionEstablished(
        _ id: LinkID, peer session: SessionPeer, connectionPath path: SessionConnectionKind
    ) {
        guard !isStopping, let subject = session.subject, trustError(of: session) == nil
        else { return rejectNewSession(id, reason: .untrusted) }
        if let refusal = refusal(ofForeign: session) {
            log(.warning, "session with \(subject.workload) refused: \(refusal)")
            return rejectNewSession(id, reason: authorizer.isRevoked(subject) ? .revocation : .untrusted)
        }
        guard session.pool == nil || !hasNoRoomForForeignSession else {
            return rejectNewSession(id, reason: .limit)
        }
        guard !isOwnCertificateExpired else { return rejectNewSession(id, reason: .expiry) }
        let workload = subject.workload
        if authorizer.isRevoked(subject) || authorizer.isOwnCertificateRevoked {
            log(.warning, "session with \(workload) refused: the certificate is revoked")
            return rejectNewSession(id, reason: .revocation)
        }
        let rival = findDuplicateSession(of: id, peer: session)
        let dialled = dialledInstance(of: id)
        clearPendingDial(connection: id, to: dialled)
        var link = PeerConnectionState(phase: .established, establishedAt: now.monotonic)
        if let (name, instance) = dialled {
            link.earlierFailures = callees[name]?.providers[instance]?.failures ?? 0
            callees[name]?.providers[instance]?.failures = 0
        }
        link.path = path
        link.liveness.lastReceivedAt = now.monotonic
        link.initialAddresses.own = endpoints.addresses
        if let (name, instance) = dialled ?? instanceExpectedToCallBack(on: id) {
            link.obstacle = describeWhyDirectPathFailed(to: instance, of: name, currentPath: path)
            cancelOtherConnectionAttempts(besides: id, to: instance, of: name)
        }
        timers.remove(.callbackTimeout(id))
        link.session = session
        link.peer = Authorizer.Peer(
            subject: subject, notAfter: session.notAfter, head: nil,
            leaseEnd: now.monotonic + Limits.lease)
        link.initialAddresses.theirs =
            dialled.flatMap { callees[$0.name]?.providers[$0.instance]?.announcement.addresses } ?? []
        link.route.version = VersionPrefix(stated: subject.version)
        link.route.zone = subject.instance.flatMap { callees[workload]?.providers[$0]?.announcement.zone }
        links[id] = link
        timers.set(.lease(id), at: now.monotonic + Limits.lease)
        schedulePeerExpiry(of: id)
        sendOpeningFrames(on: id, isForeign: workload.isForeign)
        log(.info, "session with \(workload) established\(path == .direct ? "" : ", \(path.rawValue)")")
        scheduleDirectPathRetry(for: id)
        if let rival, isUpgradeFromRelayedPath(path, replacing: rival) {
            retireDuplicateSession(rival, among: id, and: rival)
        } else if let rival, isDuplicateSessionPresumedDead(rival), links[rival]?.replicaPermit != nil {
            // The old session replicates the state store. Keep the old session open, so that replication continues until the new
            // session is authorized.
            retireDuplicateSession(rival, among: id, and: rival)
        } else if let rival, isDuplicateSessionPresumedDead(rival) {
            failOverSession(from: rival, to: id)
        } else if let rival {
            retireDuplicateSession(sessionToRetire(between: id, and: rival), among: id, and: rival)
        } else if callees[workload] != nil {
            useSessionForCallee(id, for: workload)
        }
        reauthorizeReplicas()
    }

    private mutating func sendOpeningFrames(on id: LinkID, isForeign: Bool) {
        guard !isForeign else { return sendPolicyVersions(on: id) }
        if let statement { effects.append(.send(id, .instance(statement))) }
        sendPolicyVersions(on: id)
        sendTrustBundleSequenceNumber(on: id)
        if let beacon = exchange?.freshness.beacon { effects.append(.send(id, .policy(.beacon(beacon)))) }
    }

    /// Returns another active session with the same instance.
    private func findDuplicateSession(of id: LinkID, peer session: SessionPeer) -> LinkID? {
        links.first {
            $0.key != id && !$0.value.isRetired
                && $0.value.session?.certificate.instance == session.certificate.instance
                && $0.value.session?.certificate.identity == session.certificate.identity
        }?.key
    }

    /// Returns whether `rival`, the older of two sessions with the same instance, is presumed dead. `rival` is presumed dead if
    /// it doesn't respond, or if it is too old to come from both sides connecting at the same time.
    private func isDuplicateSessionPresumedDead(_ rival: LinkID) -> Bool {
        guard let rival = links[rival] else { return false }
        return rival.liveness.isUnresponsive || now.monotonic - rival.establishedAt > Limits.simultaneousDial
    }

    /// Returns which of two sessions to stop using after both sides connected at the same time. The old session is kept if its
    /// network path is better. Otherwise the session whose initiator has the lower static public key is kept.
    private func sessionToRetire(between new: LinkID, and old: LinkID) -> LinkID {
        guard let first = links[old]?.session, let second = links[new]?.session, let credential else {
            return new
        }
        if isUpgradeFromRelayedPath(links[old]?.path ?? .direct, replacing: new) { return new }
        func initiatorStaticKey(_ session: SessionPeer) -> [UInt8] {
            session.isInitiator ? credential.staticKey.publicKey.bytes : session.staticKey.bytes
        }
        return initiatorStaticKey(first).lexicographicallyPrecedes(initiatorStaticKey(second)) ? new : old
    }

    /// Stops opening flows on the session `loser`, and closes that session once it has no flows. The winner is whichever of
    /// `first` and `second` isn't `loser`. Open flows continue, and the peer may open more flows on `loser` until it sees the
    /// winner.
    mutating func retireDuplicateSession(_ loser: LinkID, among first: LinkID, and second: LinkID) {
        let winner = loser == first ? second : first
        links[loser]?.isRetired = true
        timers.set(.retirement(loser), at: now.monotonic + Limits.simultaneousDial)
        replaceSession(loser, by: winner)
    }

    /// Replaces a session with a callee. The old session's port verdicts (allow, deny or down) apply until new ones arrive, so
    /// listeners stay open.
    private mutating func replaceSession(_ old: LinkID, by new: LinkID) {
        guard let name = links[new]?.peer?.workload, let callee = callees[name] else { return }
        let reported = links[old]?.verdicts
        if links[new]?.verdicts == nil { links[new]?.verdicts = reported }
        if let statement = links[old]?.route.statement { handleInstanceAddressInfo(statement, on: new) }
        if let index = callee.sessions.firstIndex(of: old) {
            if callee.sessions.contains(new) {
                callees[name]?.sessions.remove(at: index)
            } else {
                callees[name]?.sessions[index] = new
            }
        }
        useSessionForCallee(new, for: name)
    }

    mutating func closeRetiredSessionIfNoFlows(_ id: LinkID) {
        guard let link = links[id], link.isRetired else { return }
        guard link.flows.isEmpty else {
            return timers.set(.retirement(id), at: now.monotonic + Limits.simultaneousDial)
        }
        closeSession(id, .duplicate)
    }

    /// Refuses a session before it is in use.
    private mutating func rejectNewSession(_ id: LinkID, reason: CloseReason) {
        effects.append(.closeLink(id, reason))
        let dialled = dialledInstance(of: id)
        handleReplicaLinkClosed(id)
        links[id] = nil
        clearPendingDial(connection: id, to: dialled)
        guard let dialled else { return }
        scheduleRedial(dialled.name, dialled.instance)
        resumeDNSQueriesAndFlows(waitingFor: dialled.name)
    }

    /// Makes a session available for flows to `name`.
    mutating func useSessionForCallee(_ id: LinkID, for name: PeerName) {
        guard let callee = callees[name] else { return }
        if !callee.sessions.contains(id) { callees[name]?.sessions.append(id) }
        assignVIPToPeerInstance(tag: links[id]?.route.statement?.tag, workload: name)
        callees[name]?.problem = nil
        callees[name]?.isWanted = true
        if !callee.isWanted { setSubscription(to: name, isWanted: true) }
        sendCalledPorts(onNewSession: id, toCallee: name)
    }

    mutating func handlePeerReauthenticated(on id: LinkID, peer session: SessionPeer) {
        guard links[id]?.peer != nil else { return }
        guard trustError(of: session) == nil, refusal(ofForeign: session) == nil else {
            return closeSession(id, .untrusted)
        }
        links[id]?.session = session
        links[id]?.peer?.notAfter = session.notAfter
        if let subject = session.subject {
            links[id]?.peer?.subject = subject
            if authorizer.isRevoked(subject) { return closeSession(id, .revocation) }
        }
        schedulePeerExpiry(of: id)
        authorizer.invalidateAllFlowPermits()
        reauthorizeFlows()
    }

    mutating func handleSessionClosed(_ id: LinkID, reason: CloseReason, detail: String) {
        guard let link = links[id] else { return }
        let name = dialledInstance(of: id)?.name ?? link.peer?.workload
        let failures = consecutiveDialFailures(for: id)
        // The sidecar keeps dialling a vanished peer for as long as discovery lists that peer. So log only the 1st, 2nd, 4th, 8th
        // … failure.
        if failures & (failures &+ 1) == 0 {
            let times = failures == 0 ? "" : " (\(failures + 1) consecutive failures)"
            log(
                .info,
                "session with \(name?.description ?? "a peer") closed: \(reason.name) \(detail)\(times)")
        }
        // Record the error only if there is no session with the called workload. Otherwise the workload is reachable, and the
        // failed dial went to another instance or tried a better network path.
        if let dialled = dialledInstance(of: id)?.name, callees[dialled]?.sessions.isEmpty == true {
            callees[dialled]?.problem = detail.isEmpty ? reason.name : detail
        }
        // The completed handshake reset the count of failed connection attempts. Restore that count if the peer then refused this
        // workload's certificate, or if the session closed before the peer reported its policy version.
        let isRefused: Bool = [.revocation, .untrusted].contains(reason) || link.peer?.head == nil
        if isRefused, let name, let instance = link.session?.certificate.instance {
            callees[name]?.providers[instance]?.failures = link.earlierFailures
        }
        removeSession(id, .sessionLost)
    }

    /// The number of earlier failed dials to the same instance; 0 for an established session.
    private func consecutiveDialFailures(for id: LinkID) -> UInt64 {
        switch links[id]?.phase {
        case .dialling(let name, let instance)?: callees[name]?.providers[instance]?.failures ?? 0
        case .diallingReplica(let instance)?: replicas[instance]?.failures ?? 0
        case .diallingSubscriber(let instance)?: channels.subscribers[instance]?.failures ?? 0
        case .awaitingCallback?, .established?, nil: 0
        }
    }

    /// Closes a session and its flows. `closeLink` sends the GOODBYE frame.
    mutating func closeSession(_ id: LinkID, _ reason: CloseReason) {
        removeSession(id, reason == .duplicate ? .sessionLost : reason)
        effects.append(.closeLink(id, reason))
    }

    private mutating func removeSession(_ id: LinkID, _ reason: CloseReason) {
        guard let link = links[id] else { return }
        let carried = link.flows.values.sorted()
        let offered = carried.filter { flows[$0]?.isOffered == true }
        for flow in carried where flows[flow]?.isOffered != true {
            cutFlow(flow, reason: reason, notifyPeer: false)
        }
        handleReplicaLinkClosed(id)
        let dialled = dialledInstance(of: id)
        links[id] = nil
        for timer in [Timer.lease(id), .headDue(id), .peerExpiry(id), .retirement(id)] {
            timers.remove(timer)
        }
        timers.remove(.directPathRetry(id))
        timers.remove(.callbackTimeout(id))
        timers.remove(.livenessProbe(id))
        reactivateReplacedSession(afterClosing: link)
        removePolicySource(.link(id))
        clearPendingDial(connection: id, to: dialled)
        if let dialled { scheduleRedial(dialled.name, dialled.instance) }
        if let name = link.peer?.workload, callees[name]?.sessions.contains(id) == true {
            callees[name]?.sessions.removeAll { $0 == id }
            updatePortsAwaitingReplacement(of: name)
            stopAwaitingPortQueryReply(from: id, callee: name)
            if !hasPortVerdictsFromAnyInstance(of: name) { callees[name]?.isSettled = false }
            if let instance = link.session?.certificate.instance { scheduleRedial(name, instance) }
            refreshListeners(of: name)
            connectToCalleeInstances(of: name)
        }
        // The flows in `offered` haven't sent any data yet. Move each to another instance, or queue it until there is a new session.
        for flow in offered { retryOnAnotherInstance(flow, reason, notifyPeer: false) }
        if let name = dialled?.name ?? link.peer?.workload { resumeDNSQueriesAndFlows(waitingFor: name) }
        reauthorizeReplicas()
    }

    // MARK: Exchanging policy versions and renewing sessions' permissions

    mutating func sendPolicyVersions(on id: LinkID) {
        guard links[id]?.peer != nil, !policyHeads.isEmpty else { return }
        // If policies conflict, send each policy's head (version identifier), so that a peer that has only one of the policies
        // learns about the others.
        for head in policyHeads { effects.append(.send(id, .head(head))) }
        timers.set(.headDue(id), at: now.monotonic + Limits.lease / 3)
    }

    private mutating func handlePeerPolicyVersion(_ head: PolicyEpochAndHash, on id: LinkID) {
        links[id]?.peer?.head = head
        links[id]?.peer?.statedAt = now.monotonic
        renewLeaseIfPoliciesMatch(peerHead: head, statedAt: now.monotonic, on: id)
        handleReportedPolicyHead(head, from: .link(id))
        reauthorizeReplicas(afterPolicyHeadOn: id)
        if let name = links[id]?.peer?.workload { resumeDNSQueriesAndFlows(waitingFor: name) }
    }

    mutating func handleSessionLeaseExpiry(_ id: LinkID) {
        guard let link = links[id] else { return }
        log(
            .warning,
            "session with \(link.peer?.workload.description ?? "a peer") closed: "
                + "lease expired before the peer reported a matching policy"
        )
        closeSession(id, .lease)
    }

    // MARK: Frames

    mutating func handleFrame(_ frame: ControlFrame, on id: LinkID) {
        guard links.readValue(id, { $0.peer != nil }) == true else { return }
        recordPeerActivity(on: id)
        guard let pool = links.readValue(id, { $0.session?.pool }) else {
            return handleAdmittedFrame(frame, on: id)
        }
        if let admitted = admit(frame, fromPool: pool, on: id) { handleAdmittedFrame(admitted, on: id) }
    }

    private mutating func handleAdmittedFrame(_ frame: ControlFrame, on id: LinkID) {
        switch frame {
        case .head(let head): handlePeerPolicyVersion(head, on: id)
        case .policy(.head(let head)): handlePeerPolicyVersion(head, on: id)
        case .policy(let message): handlePolicyMessage(message, from: .link(id))
        case .instance(let statement): handleInstanceAddressInfo(statement, on: id)
        case .bundle(let number): links[id]?.peerBundle = number
        // Ignore these frames. Like datagrams, they are handled by the connection's I/O code, outside `SidecarCore`.
        case .port, .socket, .account, .borrows, .finishesStreams: break
        case .calls(let interest): handleCallerPortRequest(interest, queryNumber: nil, on: id)
        case .ask(let interest, let question):
            handleCallerPortRequest(interest, queryNumber: question, on: id)
        case .verdicts(let verdicts):
            if isDomainStore, let peer = replicaID(on: id) { recordReplicaReply(from: peer, on: id) }
            handleCalleePortVerdicts(verdicts, on: id)
        case .accepted(let stream): handleStreamAccepted(stream, on: id)
        case .reset(let stream, let reason): handlePeerReset(stream, reason, on: id)
        case .goodbye(let reason):
            log(.debug, "goodbye from \(links[id]?.peer?.workload.description ?? "a peer"): \(reason.name)")
        case .state(let message): handleStateMessage(message, on: id)
        case .open: log(.warning, "ignoring unexpected OPEN frame")
        }
    }

    // MARK: Telling callers which ports they may use

    private mutating func handleCallerPortRequest(
        _ interest: CallerDeclaredPorts, queryNumber question: UInt64?, on id: LinkID
    ) {
        links[id]?.interest = interest
        numberCallerSessionIfNeeded(id)
        links[id]?.sentVerdicts = nil
        if let question, question > 0 || links[id]?.question == nil {
            links[id]?.question = PeerConnectionState.ListeningPortsQuery(number: question)
        }
        requestPortScan()
        probeDownAndStartingPorts()
        // If the caller asked which ports are listening, delay the reply, because the reply must be based on a fresh port scan.
        if question == nil { sendPortVerdicts(on: id) } else { effects.append(.sayWhenSeen(id)) }
    }

    mutating func answerPortQueryAfterScan(on id: LinkID) {
        links[id]?.question?.isSeen = true
        sendPortVerdicts(on: id)
    }

    /// Sends a caller its verdicts (allow, deny or down for each port) if they have changed or the caller has a pending port query.
    mutating func sendPortVerdicts(on id: LinkID) {
        guard let link = links[id], let peer = link.peer, let interest = link.interest,
            let head = policyHead, !isAwaitingPorts
        else { return }
        let ports = servicePorts(matching: interest).map { port in
            let decision = authorizer.authorizeInboundByConfigAndPolicy(from: peer, port: port, at: now)
            let isDown = isWithheld || isLeaving || downPorts.contains(port)
            let verdict: PortAccessDecisions.AccessDecision =
                decision.isAllowed ? (isDown ? .down : .allow) : .deny
            var stated = PortAccessDecisions.Port(
                port: port, verdict: verdict, rule: decision.rule,
                isStarting: verdict == .allow ? startingPorts[port] != nil : verdict == .down && isLeaving,
                http: verdict == .deny ? nil : configuration.httpProtocol(of: port))
            stated.knowsOrigins = stated.http != nil
            stated.balancesByConnection = stated.http != nil && configuration.balancesByConnection(port)
            return stated
        }
        let load = InstanceLoad(flows: UInt32(clamping: flows.count), caller: link.route.number ?? 0)
        let question = link.question.flatMap { $0.isSeen ? $0.number : nil }
        guard
            question != nil || link.sentVerdicts?.ports != ports || link.sentVerdicts?.head != head
                || InstanceLoad.differsSignificantly(flows: flows.count, from: link.sentVerdicts?.load)
        else { return }
        let verdicts = PortAccessDecisions(
            head: head, decisionEpoch: decisionEpoch.number, ports: ports, load: load, question: question)
        links[id]?.sentVerdicts = verdicts
        if question != nil { links[id]?.question = nil }
        for port in ports where port.verdict == .deny {
            writeDeniedPortRecordOnce(
                port.port, rule: port.rule, on: id, direction: .inbound, decisionEpoch: verdicts.decisionEpoch
            )
        }
        effects.append(.send(id, .verdicts(verdicts)))
    }

    private func servicePorts(matching interest: CallerDeclaredPorts) -> [ServicePort] {
        switch interest {
        case .anyPort: return servedPorts.sorted()
        case .ports(let numbers):
            return numbers.sorted().flatMap { number in
                let served = servedPorts.filter { $0.port == number }.sorted()
                return served.isEmpty ? [ServicePort(number, .tcp)] : served
            }
        }
    }

    mutating func sendPortVerdictsToAllCallers() {
        for id in links.keys.sorted() { sendPortVerdicts(on: id) }
    }

    // MARK: Learning from callees which ports may be used

    private mutating func handleCalleePortVerdicts(_ verdicts: PortAccessDecisions, on id: LinkID) {
        guard let link = links[id], let name = link.peer?.workload, let callee = callees[name],
            callee.sessions.contains(id)
        else { return }
        let lost = Set((link.verdicts?.ports ?? []).filter { $0.verdict != .deny }.map(\.port))
        links[id]?.verdicts = verdicts
        if verdicts.question != nil { links[id]?.supportsPortQueries = true }
        handleLoadReport(verdicts.load, on: id)
        let open = mostPermissivePortVerdicts(of: name).filter { $0.verdict != .deny }.map(\.port)
        // Record the denied ports here only if the I/O layer can't report refused connections. Otherwise a denial is recorded
        // later, when the program tries to connect to the port.
        for port in verdicts.ports
        where port.verdict == .deny && callee.interest.includesPort(port.port) && !open.contains(port.port)
            && !seesRefusedDials
        {
            writeDeniedPortRecordOnce(
                port.port, rule: port.rule, on: id, direction: .outbound,
                decisionEpoch: verdicts.decisionEpoch)
        }
        updatePortsAwaitingReplacement(of: name)
        refreshListeners(of: name)
        let stillOpen = Set(verdicts.ports.filter { $0.verdict != .deny }.map(\.port))
        if !lost.isSubset(of: stillOpen) {
            authorizer.invalidateAllFlowPermits()
            reauthorizeFlows()
        }
        handlePortQueryReply(queryNumber: verdicts.question, from: id, callee: name)
        resumeDialsToReadyInstances()
        // If this instance lets the workload use none of its ports, connect to more instances. Such an instance doesn't count
        // toward the limit on sessions.
        if instanceAllowsNoPorts(onSession: id) { connectToCalleeInstances(of: name) }
        resumeDNSQueriesAndFlows(waitingFor: name)
    }

    /// Writes a flow record for a denied port, at most once per port and session. A port is recorded again after `epoch`, the
    /// version of the authorization inputs, has changed.
    private mutating func writeDeniedPortRecordOnce(
        _ port: ServicePort, rule: String, on id: LinkID, direction: FlowDirection,
        decisionEpoch epoch: UInt64
    ) {
        guard var link = links[id], let peer = link.peer?.workload else { return }
        if link.deniedEpoch != epoch {
            link.deniedEpoch = epoch
            link.denied = []
        }
        let isNew = link.denied.insert(port).inserted
        links[id] = link
        guard isNew else { return }
        // For a denied flow only the destination port is known, so the source port is recorded as 0.
        let own = ownAddress.map { Endpoint($0, direction == .inbound ? port.port : 0) }
        let other = addresses?.address(of: peer).map {
            Endpoint(IPAddress(v4: $0), direction == .outbound ? port.port : 0)
        }
        emitFlowRecord(
            .denied, direction: direction, port: port, workload: peer, link: id, flow: nil,
            source: direction == .outbound ? own : other,
            destination: direction == .outbound ? other : own, rule: rule, isAllowed: false,
            reason: .policy, permit: nil, since: now.monotonic)
    }
}
