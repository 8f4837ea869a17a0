// Follows the linked pools that the config names: their trust, and the instances of the services that this workload calls there.
//
// Theory of operation
//
//   The local policy says which pools are linked. The node delivers each pool's documents, and this sidecar verifies them itself. Any
//   change of a pool's trust reauthorizes all flows before another byte moves, as a new policy does.
//
//   A session with another pool carries only flows and their verdicts. Policies, replicas, channels and instance addresses end at
//   the pool.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Passes the previous sidecar's addresses of foreign workloads. Call this before the first certificate arrives.
    package mutating func restoreForeignAddresses(_ bytes: [UInt8]?) { pools.restoredAddresses = bytes }

    /// The bytes that the effect `persistForeignAddresses` would write now; nil if no foreign workload has an address.
    package var savedForeignAddresses: [UInt8]? {
        addresses.flatMap { $0.foreign.isEmpty ? nil : $0.foreign.encoded() }
    }

    /// Whether a name in the config can't be resolved yet, because the policy with the pools' names hasn't arrived.
    var isAwaitingPoolNames: Bool { authorizer.lacksRequiredPolicy && !configuration.namedPools.isEmpty }

    /// Whether `accepts` names another pool, so that linked pools may learn of this instance.
    var isOfferedToPools: Bool { authorizer.resolvedConfiguration.accepts.contains { $0.from.pool != nil } }

    // MARK: Links

    /// Adopts the pool's name and links from a new policy.
    mutating func adoptPoolsOfPolicy() {
        let name: PoolName? = exchange?.store.policies.poolName
        if name != authorizer.ownPool {
            let isNamed: Bool = [name, authorizer.ownPool].contains {
                $0.map(configuration.namedPools.contains) == true
            }
            let wasOffered: Bool = isOfferedToPools
            authorizer.setOwnPool(name)
            if isNamed { applyConfiguration(configuration) }
            if wasOffered != isOfferedToPools { registerWithNode() }
        }
        followNamedPools()
    }

    /// Starts and stops following pools, so that exactly those are followed that are both linked and named by the config.
    mutating func followNamedPools() {
        let named: Set<PoolName> = credential?.chain.first?.isGuest == true ? [] : configuration.namedPools
        guard !named.isEmpty || !pools.linked.isEmpty else { return }
        let links = PoolLinks(of: exchange?.store.policies ?? [])
        for pool in named.union(pools.linked.keys).sorted() {
            let link: PoolLink? = named.contains(pool) ? links[pool] : nil
            guard link != pools.linked[pool]?.link else { continue }
            if let former = pools.linked[pool]?.link {
                for name in wantedServices(in: pool) { tellNode(former.id, .unsubscribe(name)) }
                pools.want([], of: former.id)
            }
            pools.linked[pool] = link.map { SidecarPools.LinkedPool(link: $0) }
            enforceTrust(of: pool)
            if let link { follow(link) }
        }
    }

    /// Repeats the requests to a node that has just connected.
    mutating func followPoolsAgain() {
        pools.forgetRequests()
        for pool in pools.linked.keys.sorted() { pools.linked[pool].map { follow($0.link) } }
    }

    private mutating func follow(_ link: PoolLink) {
        tellNode(link.id, .follow)
        for name in wantedServices(in: link.pool) { tellNode(link.id, .subscribe(name)) }
    }

    private func wantedServices(in pool: PoolName) -> [WorkloadName] {
        callees.filter { $0.key.pool == pool && $0.value.isWanted }.keys.map(\.nameInPool).sorted()
    }

    /// Tells the node that this workload starts or stops wanting a callee of another pool.
    mutating func setSubscription(to name: PeerName, isWanted: Bool) {
        guard let link = link(to: name) else { return }
        tellNode(link.id, isWanted ? .subscribe(name.nameInPool) : .unsubscribe(name.nameInPool))
    }

    func link(to name: PeerName) -> PoolLink? { name.pool.flatMap { pools.linked[$0]?.link } }

    /// Returns whether no instance of a callee can appear, so that a flow needn't wait for one.
    func isOfUnlinkedPool(_ name: PeerName) -> Bool {
        guard let pool = name.pool, !isAwaitingPoolNames else { return false }
        return pools.linked[pool]?.hasEnded ?? true
    }

    private mutating func tellNode(_ link: PoolLinkID, _ body: PoolMessage.Body) {
        if isNodeConnected { effects.append(.tellNodeOfPool(PoolMessage(link, body))) }
    }

    // MARK: Messages from the node

    mutating func handlePoolMessage(_ message: PoolMessage) {
        let pool: PoolName? = pools.pool(of: message.link)
        switch message.body {
        case .offer(let ids):
            guard let pool else { return }
            let held = Set(pools.linked[pool]?.trust?.documents.map(\.id) ?? [])
            pools.want(ids.filter { !held.contains($0) }, of: message.link)
        case .part(let kind, let total, let offset, let bytes):
            let progress: PoolDocumentAssembler.Progress = pools.assembler.add(
                kind, total: total, offset: offset, bytes)
            guard progress != .incomplete else { return }
            if kind != .instance, kind != .tombstone { pools.finishRequest() }
            if let pool, case .complete(let document) = progress { accept(document, of: pool) }
        case .missing: pools.finishRequest()
        case .detours(let endpoints): if let pool { pools.linked[pool]?.detours = endpoints }
        case .follow, .request, .subscribe, .unsubscribe, .holds, .contact, .unknown: return
        }
        if let pool, pools.linked[pool]?.isLoaded == false, pools.linked[pool]?.trust != nil,
            !pools.isWaiting(for: message.link)
        {
            pools.linked[pool]?.isLoaded = true
            enforceTrust(of: pool)
        }
        if let request = pools.takeRequest() { tellNode(request.link, request.body) }
    }

    private mutating func accept(_ document: PoolDocument, of pool: PoolName) {
        guard let link = pools.linked[pool]?.link else { return }
        do throws(PoolRefusal) {
            switch document.kind {
            case .instance, .tombstone:
                guard let trust = pools.linked[pool]?.usableTrust,
                    let sent = try? CertifiedMessage(canonical: document.bytes)
                else { return }
                if document.kind == .instance {
                    try learnInstance(sent, trust)
                } else {
                    try forgetInstance(sent, trust)
                }
            case .bundle where pools.linked[pool]?.trust == nil:
                pools.linked[pool]?.trust = try PoolTrust(link, bundle: document.bytes)
            default:
                if try pools.linked[pool]?.trust?.accept(document) == true,
                    pools.linked[pool]?.isLoaded == true
                {
                    enforceTrust(of: pool)
                }
            }
        } catch {
            log(.warning, "ignoring a document of the pool \(pool): \(error)")
        }
    }

    private mutating func learnInstance(_ sent: CertifiedMessage, _ trust: PoolTrust) throws(PoolRefusal) {
        let (announcement, verified, workload) = try trust.verifyInstance(sent, at: now.wall)
        let name = PeerName(workload, in: verified.pool)
        guard let callee = callees[name] else { return }
        var provider = DiscoveredInstance(
            announcement: announcement, certificate: verified.certificate, issuer: verified.chain.issuer,
            expiry: now.monotonic
                + announcement.remainingLifetime(under: verified.certificate, at: now.wall, age: sent.age))
        provider.pool = verified.pool
        recordAnnouncedInstance(provider, of: name, callee: callee)
    }

    private mutating func forgetInstance(_ sent: CertifiedMessage, _ trust: PoolTrust) throws(PoolRefusal) {
        let (tombstone, workload) = try trust.verifyTombstone(sent, at: now.wall)
        applyTombstone(tombstone, toCallee: PeerName(workload, in: trust.link.pool))
    }

    // MARK: Enforcement

    /// Applies a change of a pool's link or trust to handshakes, flows, sessions and known instances.
    private mutating func enforceTrust(of pool: PoolName) {
        let hasEnded: Bool = pools.linked[pool]?.trust?.hasEndedLink == true
        pools.linked[pool]?.hasEnded = hasEnded
        let trust: PoolTrust? = pools.linked[pool]?.usableTrust
        authorizer.setRestrictions(trust?.restrictions(at: now), of: pool)
        effects.append(.trustPool(pool, trust?.log.bundle))
        reauthorizeFlows()
        for (name, callee) in callees where name.pool == pool {
            callees[name]?.providers = callee.providers.filter {
                (try? trust?.verify(
                    CertificateChain(leaf: $0.value.certificate, issuer: $0.value.issuer), at: now.wall))
                    != nil
            }
        }
        for id in links.keys.sorted() {
            guard let session = links[id]?.session, session.pool == pool,
                let reason = refusal(ofForeign: session)
            else { continue }
            log(
                .notice, "session with \(session.subject?.workload.description ?? "a peer") closed: \(reason)"
            )
            closeSession(id, trust?.isRevoked(session.chain) == true ? .revocation : .untrusted)
        }
        schedulePolicyChangeTimer()
        sendPortVerdictsToAllCallers()
        // The node then sends all instances again, including those that this sidecar couldn't verify before.
        guard let trust else { return }
        for name in wantedServices(in: pool) { tellNode(trust.link.id, .subscribe(name)) }
    }

    /// Returns why a peer of another pool may have no session; nil if it may, or if the peer is local.
    func refusal(ofForeign session: SessionPeer) -> PoolRefusal? {
        guard let pool = session.pool else { return nil }
        guard let trust = pools.linked[pool]?.usableTrust else {
            return PoolRefusal(obstacle(to: pool) ?? RefusalAdvice.poolNotLinked)
        }
        do { _ = try trust.verify(session.chain, at: now.wall) } catch { return error }
        return nil
    }

    /// Whether another session with a linked pool would take the room that is reserved for the local pool.
    var hasNoRoomForForeignSession: Bool {
        links.values.count { $0.session?.pool != nil } >= Limits.foreignSessionsMaximum
    }

    /// Returns the rule name that explains why no instance of a pool can be found; nil if the link works.
    func obstacle(to pool: PoolName) -> String? {
        guard credential?.chain.first?.isGuest != true else { return RefusalAdvice.guestCallsPool }
        guard let linked = pools.linked[pool] else { return RefusalAdvice.poolNotLinked }
        if linked.hasEnded { return RefusalAdvice.poolEndedLink }
        if linked.usableTrust == nil { return RefusalAdvice.poolNotTrusted }
        return linked.detours.isEmpty ? RefusalAdvice.poolNotReached : nil
    }

    // MARK: Sessions

    /// Restricts a dial to the addresses that the link allows, and adds the pool's connected hosts as relays.
    func restrict(
        _ target: inout PeerDialTarget, to link: PoolLink, announced relays: [Endpoint], isDirect: Bool
    ) {
        let own: [IPAddress] = endpoints.all.filter { !endpoints.relays.contains($0) }.map(\.address)
        func isAllowed(_ endpoint: Endpoint) -> Bool { link.mayDial(endpoint.address, ownAddresses: own) }
        target.link = link
        target.instance = nil
        target.endpoints = target.endpoints.filter(isAllowed)
        guard !isDirect else { return }
        let detours: [Endpoint] = pools.linked[link.pool]?.detours ?? []
        var seen = Set(target.endpoints)
        target.relays = (detours + relays).filter { isAllowed($0) && seen.insert($0).inserted }
        target.relayTimeout = Limits.callTimeout
    }

    /// Handles a frame from another pool. Returns the frame in the form in which the usual code may handle it, or nil if it is done.
    mutating func admit(_ frame: ControlFrame, fromPool pool: PoolName, on id: LinkID) -> ControlFrame? {
        switch frame {
        case .head(let head), .policy(.head(let head)):
            links[id]?.peer?.head = head
            links[id]?.peer?.statedAt = now.monotonic
            renewLease(statedAt: now.monotonic, on: id)
            if let name = links[id]?.peer?.workload { resumeDNSQueriesAndFlows(waitingFor: name) }
            return nil
        case .verdicts(let verdicts): return .verdicts(verdicts.attributingPolicyRules(to: pool))
        case .calls, .ask, .accepted, .reset, .goodbye: return frame
        case .policy, .bundle, .instance, .state, .open, .port, .socket, .account, .borrows, .finishesStreams:
            return nil
        }
    }

    /// Returns a peer's end of a flow record. Without a session, the identity has the trust domain that the peer would have.
    func recordEnd(of name: PeerName, certificate: Certificate?, endpoint: Endpoint?)
        -> FlowRecord.CallerOrCallee
    {
        FlowRecord.CallerOrCallee(
            identity: certificate?.subjectText ?? expectedIdentity(of: name).description, pool: name.pool,
            version: certificate?.contents.workloadVersion ?? "", endpoint: endpoint)
    }

    /// Returns the identity that a peer of this name has. A pool that isn't linked has no known trust domain, and gets a placeholder.
    package func expectedIdentity(of name: PeerName) -> SPIFFEIdentity {
        let foreign: String? = name.pool.map { link(to: name)?.trustDomain ?? "\($0).pool.mesh" }
        return SPIFFEIdentity(
            trustDomain: foreign ?? credential?.certificate.trustDomain ?? "",
            subject: .workload(name.nameInPool))
    }

    /// Emits a record, which also names this pool if the record is about another.
    mutating func emit(_ record: FlowRecord) { effects.append(.record(namingOwnPool(record))) }

    func namingOwnPool(_ record: FlowRecord) -> FlowRecord {
        guard record.source.pool != nil || record.destination.pool != nil else { return record }
        return record.with(ownPool: authorizer.ownPool)
    }

    /// Returns the local name for a name that spells out this sidecar's own pool.
    package func resolved(_ name: PeerName) -> PeerName { name.resolved(inPool: authorizer.ownPool) }
}
