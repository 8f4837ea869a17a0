// Distribution and enforcement of the signed policy.
//
// Theory of operation
//
//   A policy arrives from disk at startup, from the node, or from any peer that reports a newer head. It
//   takes effect with the input that completes it: the decision epoch increases, all permits are
//   reauthorized, and sessions with revoked certificates are closed. The new head is then sent to all peers
//   and the node, which fetch the policy if they lack it.
//
//   The shell parses and indexes a large policy on a background thread (`readPolicy`, `handleBackgroundPolicyParse`). Until it
//   finishes, the previous policy is enforced and reported.
//
//   While a policy propagates, two sidecars' heads differ. Their flows continue, each end enforcing its
//   latest policy, until the lease from the last matching heads expires. If the heads have never matched in a
//   session, new flows wait until they do.
//
//   A certificate names the latest policy known to its issuer, the policy floor. With its first certificate,
//   a sidecar allows no flows within the mesh until it has that policy. After a renewal, the previous policy applies
//   for a grace period while the sidecar fetches the new one.

import Identity
import Primitives
import SidecarProtocol

extension SidecarCore {
    /// A source of policies that this sidecar may lack: the node, or the session with another sidecar.
    enum PolicySource: Hashable, Sendable {
        case node
        case link(LinkID)
    }

    /// The heads (version identifiers) of the policies in force, as reported to peers.
    var policyHeads: [PolicyEpochAndHash] { authorizer.policyHeads }

    /// The policy version (epoch and hash) that this sidecar names in its flow records and authorization decisions.
    var policyHead: PolicyEpochAndHash? { authorizer.policyHead }

    // MARK: Inputs

    /// Loads a persisted policy, or defers it until the first certificate arrives.
    mutating func loadOrDeferPersistedPolicy(_ bytes: [UInt8]) {
        guard let bundle = credential?.bundle, exchange != nil else {
            earlyPolicy = bytes
            return
        }
        applyPolicyExchangeEvents(exchange?.receiveCompletePolicy(bytes, from: nil, bundle: bundle) ?? [])
    }

    mutating func handlePolicyBeacon(_ bytes: [UInt8]) {
        applyPolicyExchangeEvents(exchange?.handleFreshnessBeacon(bytes, from: nil, at: now) ?? [])
    }

    mutating func handlePolicyMessage(_ message: PolicyMessage, from peer: PolicySource) {
        guard let bundle = credential?.bundle else { return }
        applyPolicyExchangeEvents(exchange?.handle(message, from: peer, bundle: bundle, at: now) ?? [])
        applyPolicyExchangeEvents(exchange?.verifyBeaconReceivedDuringDownload(at: now) ?? [])
    }

    /// Handles the result of parsing a large policy on a background thread. `head` is that policy's version identifier.
    mutating func handleBackgroundPolicyParse(
        _ result: Result<ParsedPolicy, PolicyError>, head: PolicyEpochAndHash
    ) {
        guard let bundle = credential?.bundle else { return }
        readPolicy = try? result.get()
        applyPolicyExchangeEvents(
            exchange?.finishParsing(result.map(\.signed), as: head, bundle: bundle, at: now.monotonic) ?? [])
        readPolicy = nil
        applyPolicyExchangeEvents(exchange?.verifyBeaconReceivedDuringDownload(at: now) ?? [])
    }

    /// Compiles a policy, reusing an earlier compilation if possible. If the policy's signing key is revoked, the result is an
    /// empty policy, which keeps the version identifier but denies nothing.
    private func compilePolicy(_ policy: SignedPolicy) -> CompiledPolicy {
        guard exchange?.store.policies.validPolicies.contains(where: { $0.head == policy.head }) != false
        else {
            let ended = policy.document
            let empty = PolicyDocument(
                trustDomain: ended.trustDomain, epoch: ended.epoch, issuedAt: ended.issuedAt, mode: .enforce,
                unmatched: .configs)
            return CompiledPolicy(empty, head: policy.head)
        }
        if let readPolicy, readPolicy.signed.head == policy.head { return readPolicy.compiled }
        let held = authorizer.policy?.policies.first { $0.head == policy.head }
        if let held, held.document.ledger == policy.document.ledger { return held }
        return CompiledPolicy(policy)
    }

    /// Handles a report from `peer` that it has the policy version `head`.
    mutating func handleReportedPolicyHead(_ head: PolicyEpochAndHash, from peer: PolicySource) {
        applyPolicyExchangeEvents(exchange?.handlePeerPolicyHead(head, from: peer, at: now.monotonic) ?? [])
    }

    mutating func removePolicySource(_ peer: PolicySource) {
        applyPolicyExchangeEvents(exchange?.removePeer(peer, at: now.monotonic) ?? [])
    }

    mutating func handlePolicyFetchTimeout() {
        applyPolicyExchangeEvents(exchange?.handleFetchTimeout(at: now.monotonic) ?? [])
    }

    // MARK: Minimum policy required by the certificate

    /// Adopts the minimum policy version that this sidecar's certificate names. After a renewal, the sidecar gets a grace period
    /// to fetch that version.
    mutating func adoptPolicyRequiredByCertificate(_ credential: Credential, isFirstCertificate isFirst: Bool)
    {
        if isFirst { exchange = PolicyExchange(domain: credential.bundle.id, readsAside: true) }
        exchange?.clearRejectedPolicies()
        let head = credential.policyHead
        let known = authorizer.standing?.head
        if let known, known.epoch >= head.epoch {
            passOwnCertificateToAuthorizer(credential, minimumPolicy: known)
        } else if !isFirst, let known, exchange?.store.needsPolicy(head) == true {
            passOwnCertificateToAuthorizer(credential, minimumPolicy: known)
            isPolicyDeadlineExtended = false
            timers.set(.policyFloor, at: now.monotonic + Limits.policyArrivalDuration)
        } else {
            passOwnCertificateToAuthorizer(credential, minimumPolicy: head)
        }
        if let early = earlyPolicy {
            earlyPolicy = nil
            loadOrDeferPersistedPolicy(early)
        }
        if exchange?.store.needsPolicy(head) == true, isNodeConnected {
            handleReportedPolicyHead(head, from: .node)
        }
    }

    /// Enforces the minimum policy that a renewed certificate requires, after the grace period for fetching it has expired.
    mutating func enforceCertificateMinimumPolicy() {
        guard let credential else { return }
        if exchange?.isParsing == true, !isPolicyDeadlineExtended {
            isPolicyDeadlineExtended = true
            return timers.set(.policyFloor, at: now.monotonic + Limits.policyReadingDuration)
        }
        passOwnCertificateToAuthorizer(credential, minimumPolicy: credential.policyHead)
        if authorizer.lacksRequiredPolicy {
            log(
                .error,
                "blocking all connections: policy \(credential.policyHead) has not arrived, "
                    + "but this workload's certificate requires it"
            )
        }
        reauthorizeFlows()
        sendPortVerdictsToAllCallers()
    }

    private mutating func passOwnCertificateToAuthorizer(
        _ credential: Credential, minimumPolicy floor: PolicyEpochAndHash
    ) {
        guard let subject = PolicySubject(credential.certificate, issuer: credential.chain.first) else {
            return
        }
        authorizer.setOwnCertificateState(
            Authorizer.OwnCertificateInfo(
                notAfter: credential.validUntil, head: floor, subject: subject,
                domain: credential.bundle.id))
    }

    // MARK: Policy exchange events

    private mutating func applyPolicyExchangeEvents(_ events: [PolicyExchange<PolicySource>.Event]) {
        for event in events {
            switch event {
            case .send(.node, let message):
                if isNodeConnected { effects.append(.tellNode(message)) }
            case .send(.link(let id), let message): send(message, on: id)
            case .toBeRead(let bytes, let head): effects.append(.readPolicy(bytes, as: head))
            case .adopted(let policy): adoptPolicy(policy)
            case .conflict(let policy): enforceConcurrentPolicy(policy)
            case .beacon(let bytes, let sender): applyAndForwardFreshnessBeacon(bytes, from: sender)
            case .refused(let error, let peer):
                log(.warning, "policy\(policySourceLogSuffix(peer)) refused: \(error)")
            }
        }
        if let due = exchange?.nextDeadline {
            timers.set(.policyAnswer, at: due)
        } else {
            timers.remove(.policyAnswer)
        }
    }

    private func policySourceLogSuffix(_ peer: PolicySource?) -> String {
        switch peer {
        case .node?: " from the node"
        case .link(let id)?: " from \(links[id]?.peer?.workload.description ?? "a peer")"
        case nil: ""
        }
    }

    /// Sends a policy message to a peer. A message that states the policy version is always sent as an ordinary HEAD frame, even
    /// in a reply.
    private mutating func send(_ message: PolicyMessage, on id: LinkID) {
        guard links[id]?.peer?.workload.isForeign == false else { return }
        if case .head(let head) = message {
            effects.append(.send(id, .head(head)))
        } else {
            effects.append(.send(id, .policy(message)))
        }
    }

    private mutating func adoptPolicy(_ policy: SignedPolicy) {
        let asksAgain = authorizer.policy?.requiresBeacons != true && !policy.document.freshnessKeys.isEmpty
        // A new policy may start to require beacons (signed proofs that the policy is current). Grant a grace period in that
        // case, because the connections that are already open didn't need a beacon before. At startup no connections are open.
        if asksAgain, let floor = authorizer.standing?.head, policy.head.epoch > floor.epoch {
            exchange?.startFreshnessGracePeriod(at: now.monotonic)
        }
        var inForce = ActivePolicySet(compilePolicy(policy), at: now)
        for rival in exchange?.store.concurrentPolicies ?? [] {
            inForce.addAlongsideExistingPolicies(compilePolicy(rival))
        }
        inForce.freshUntil = exchange?.freshness.until
        authorizer.setPolicy(inForce)
        let document = policy.document
        log(
            .notice,
            "policy \(policy.head) in force: \(document.ruleCount) rules, \(document.mode.name),"
                + " unmatched \(document.unmatched.name)")
        effects.append(.persistPolicy(policy.encoded))
        enforceAndAnnouncePolicyChange()
    }

    private mutating func enforceConcurrentPolicy(_ policy: SignedPolicy) {
        guard var inForce = authorizer.policy else { return }
        let held = exchange?.store.policies ?? []
        inForce.replacePolicies(with: held.map(compilePolicy))
        authorizer.setPolicy(inForce)
        let isPlain = held.allSatisfy(\.document.hasLedger)
        log(
            isPlain ? .notice : .error,
            (isPlain
                ? "independently signed policies are in force together"
                : "two policies of epoch \(policy.head.epoch) conflict")
                + " (\(policyHeads.map(\.description).joined(separator: " and "))): the strictest verdict"
                + " applies until a new policy replaces them")
        effects.append(.persistPolicy(policy.encoded))
        enforceAndAnnouncePolicyChange()
    }

    private mutating func enforceAndAnnouncePolicyChange() {
        applyTrafficSplits()
        adoptPoolsOfPolicy()
        reauthorizeFlows()
        closeRevokedSessions()
        renewLeasesOfPeersWithSamePolicy()
        schedulePolicyChangeTimer()
        sendPortVerdictsToAllCallers()
        for id in links.keys.sorted() { sendPolicyVersions(on: id) }
        syncPolicyWithNode()
        for name in callees.keys.sorted() { resumeDNSQueriesAndFlows(waitingFor: name) }
    }

    mutating func syncPolicyWithNode() {
        guard isNodeConnected else { return }
        for message in exchange?.openingMessages ?? [] { effects.append(.tellNode(message)) }
        if let head = credential?.policyHead, exchange?.store.needsPolicy(head) == true {
            handleReportedPolicyHead(head, from: .node)
        }
    }

    /// Closes the sessions with revoked peers, or all sessions if this sidecar's certificate is revoked.
    private mutating func closeRevokedSessions() {
        let isOwn = authorizer.isOwnCertificateRevoked
        if isOwn { log(.error, "this workload's certificate is revoked: all sessions closed") }
        for id in links.keys.sorted() {
            guard let peer = links[id]?.peer, isOwn || authorizer.isRevoked(peer.subject) else { continue }
            closeSession(id, .revocation)
        }
        for (name, callee) in callees {
            let kept = callee.providers.filter {
                $0.value.subject.map { !authorizer.isRevoked($0) } ?? false
            }
            callees[name]?.providers = kept
        }
        closeOrReopenEgressOnRevocation()
        if isOwn { registerWithNode() }
    }

    // MARK: Checking that peers have the same policy

    /// Extends the authorization of sessions whose peers have already reported the policy that this sidecar has just adopted.
    /// Each extension is counted from the time of the peer's report.
    private mutating func renewLeasesOfPeersWithSamePolicy() {
        for (id, link) in links {
            guard let peer = link.peer, let head = peer.head else { continue }
            renewLeaseIfPoliciesMatch(peerHead: head, statedAt: peer.statedAt, on: id)
        }
    }

    /// Extends the time for which the session is authorized (its lease), if the peer reports the same policy version as this
    /// sidecar. While the versions differ, the session's flows continue only until that time runs out.
    mutating func renewLeaseIfPoliciesMatch(
        peerHead head: PolicyEpochAndHash, statedAt: MonotonicTime, on id: LinkID
    ) {
        if policyHeads.contains(head) { renewLease(statedAt: statedAt, on: id) }
    }

    mutating func renewLease(statedAt: MonotonicTime, on id: LinkID) {
        guard let peer = links[id]?.peer else { return }
        links[id]?.peer?.hasAgreed = true
        let end = max(peer.leaseEnd, statedAt + Limits.lease)
        links[id]?.peer?.leaseEnd = end
        timers.set(.lease(id), at: end)
    }

    // MARK: Time-dependent policy changes

    mutating func schedulePolicyChangeTimer() {
        if let next = authorizer.nextVerdictChangeTime(after: now) {
            timers.set(.policyChange, at: next)
        } else {
            timers.remove(.policyChange)
        }
    }

    /// Checks all flows against the policy again. Called when a rule's time window opens or closes, when a temporary block of an
    /// identity expires, or when the last signed policy heartbeat expires.
    mutating func handlePolicyChangeTimer() {
        authorizer.invalidateAllFlowPermits()
        reauthorizeFlows()
        sendPortVerdictsToAllCallers()
        schedulePolicyChangeTimer()
    }

    private mutating func applyAndForwardFreshnessBeacon(_ beacon: [UInt8], from sender: PolicySource?) {
        let wasFresh = authorizer.policy?.freshUntil.map { now.monotonic < $0 } ?? false
        authorizer.extendPolicyFreshness(until: exchange?.freshness.until)
        schedulePolicyChangeTimer()
        if sender != .node, isNodeConnected { effects.append(.tellNode(.beacon(beacon))) }
        for id in links.keys.sorted() where sender != .link(id) { send(.beacon(beacon), on: id) }
        guard !wasFresh else { return }
        reauthorizeFlows()
        sendPortVerdictsToAllCallers()
    }
}

extension Limits {
    /// How long to wait for the newer policy that a renewed certificate requires, before connections within the mesh are blocked.
    package static let policyArrivalDuration = MonotonicTime.Duration.seconds(2)
    /// Extra time that is added once to `policyArrivalDuration` if a policy has arrived but is still being parsed.
    package static let policyReadingDuration = MonotonicTime.Duration.seconds(5)
}
