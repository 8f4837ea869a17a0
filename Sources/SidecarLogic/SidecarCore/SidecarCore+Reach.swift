// Callees that can't be connected to, and better ways to those that are reached by a detour.
//
// Theory of operation
//
//   dial ──(nothing for `callTimeout`)──▶ ask for a call ──▶ the callee connects ──▶ the handshake, begun here
//     └──(nothing for longer)──▶ the callee's relays, which the same dial tries last
//
//   A request is made only where others can connect to this host. Relays are the callee's, and hosts that this one reaches
//   (+Detours). The first session that comes about ends the other
//   attempts. One through a relay is replaced once a direct one has been had: new flows take it, old ones end where
//   they are.
//
//   As callee, a sidecar connects to accepted callers only, at addresses that the caller's host names as its own,
//   and never to its own host or to a link-local address.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Where this sidecar is reached.
    struct OwnEndpoints {
        var all: [Endpoint] = []
        /// The endpoints that belong to relays.
        var relays: Set<Endpoint> = []
        /// Where a peer may call back.
        var callable: [Endpoint] = []
        var zone: Zone?
    }

    // MARK: As caller

    /// Whether an instance may be asked to connect to this one: on one host nobody has to be.
    func mayAsk(_ provider: Provider) -> Bool {
        isNodeConnected && (endpoints.relays.isEmpty || detours.isOpen) && !endpoints.callable.isEmpty
            && provider.certificate.issuerKeyID != credential?.certificate.issuerKeyID
    }

    /// A dial has begun.
    mutating func considerCall(_ name: WorkloadName, _ instance: InstanceID) {
        guard let provider = callees[name]?.providers[instance], mayAsk(provider),
            timers[.call(name, instance)] == nil
        else { return }
        let pause = min(Limits.callTimeout * (1 << min(provider.requests * 2, 16)), Limits.callPauseMaximum)
        timers.set(.call(name, instance), at: now.monotonic + pause)
    }

    mutating func callDue(_ name: WorkloadName, _ instance: InstanceID) {
        guard !isStopping, let callee = callees[name], let provider = callee.providers[instance],
            mayAsk(provider), now.monotonic < provider.expiry,
            !callee.sessions.contains(where: { isDirect($0, to: instance) })
        else { return }
        callees[name]?.providers[instance]?.requests &+= 1
        ask(instance, of: name, provider)
    }

    private mutating func ask(_ instance: InstanceID, of name: WorkloadName, _ provider: Provider) {
        guard let topic = callees[name]?.topic else { return }
        lastLink += 1
        let id = LinkID(number: lastLink)
        links[id] = Link(phase: .awaitingCall(name, instance), establishedAt: now.monotonic)
        timers.set(.awaitedCall(id), at: now.monotonic + Limits.callBackDuration)
        let announcement = provider.announcement
        effects.append(
            .askForCall(
                id,
                DialTarget(
                    endpoints: [], staticKey: announcement.staticKey, workload: name, topic: topic,
                    versions: announcement.versions)))
    }

    /// The request that `askForCall` wants; nil where it is of no use any more.
    ///
    /// - Parameters:
    ///   - number: random, as the ephemeral key is, and for this request alone.
    package func callRoute(
        for id: LinkID, _ number: CallNumber, ephemeral: X25519KeyPair, at now: Now
    ) -> CallRoute? {
        guard case .awaitingCall(let name, let instance)? = links[id]?.phase, let credential,
            let provider = callees[name]?.providers[instance]
        else { return nil }
        let request = CallRequest(
            number: number, callee: instance, endpoints: endpoints.callable, time: now.wall)
        let sealed = try? request.sealed(
            to: provider.announcement.staticKey, by: credential, ephemeral: ephemeral)
        return sealed.map {
            CallRoute(
                number: number, callee: instance, issuerKeyID: credential.certificate.issuerKeyID, sealed: $0)
        }
    }

    mutating func awaitedCallDue(_ id: LinkID) {
        guard case .awaitingCall? = links[id]?.phase else { return }
        links[id] = nil
        effects.append(.closeLink(id, .unreachable))
    }

    private func isDirect(_ id: LinkID, to instance: InstanceID) -> Bool {
        links[id]?.session?.certificate.instance == instance && links[id]?.path != .relayed
    }

    /// The instance that an attempt is for, other than a dial.
    func awaitedInstance(of id: LinkID) -> (name: WorkloadName, instance: InstanceID)? {
        if case .awaitingCall(let name, let instance)? = links[id]?.phase { return (name, instance) }
        return nil
    }

    /// An attempt has led to a session: the others would only lead to a second one.
    mutating func endAttempts(besides id: LinkID, to instance: InstanceID, of name: WorkloadName) {
        callees[name]?.providers[instance]?.requests = 0
        timers.remove(.call(name, instance))
        for other in links.keys.sorted() where other != id {
            let attempt = dialledInstance(of: other) ?? awaitedInstance(of: other)
            guard let attempt, attempt == (name, instance) else { continue }
            dialEnded(other, dialledInstance(of: other))
            timers.remove(.awaitedCall(other))
            links[other] = nil
            effects.append(.closeLink(other, .duplicate))
        }
    }

    // MARK: Better ways

    /// Why a session goes by a detour: what became of the direct way.
    func obstacle(to instance: InstanceID, of name: WorkloadName, _ path: LinkPath) -> String? {
        guard path != .direct, let callee = callees[name] else { return nil }
        let endpoints = callee.providers[instance]?.announcement.ownEndpoints.filter {
            !$0.address.isLoopback
        }
        let direct = callee.problem ?? endpoints?.first.map { "\($0) is not responding" }
        guard path == .relayed, !self.endpoints.relays.isEmpty, !detours.isOpen else { return direct }
        return (direct.map { $0 + ", and " } ?? "") + "this host cannot accept inbound connections"
    }

    /// A session through a relay: tries the direct way now and then.
    mutating func seekBetterWay(than id: LinkID) {
        guard let link = links[id], link.path == .relayed, link.session?.isInitiator == true else { return }
        let age = now.monotonic - link.establishedAt
        timers.set(
            .better(id),
            at: now.monotonic + min(max(age, Limits.betterWayPause), Limits.betterWayPauseMaximum))
    }

    mutating func betterWayDue(_ id: LinkID) {
        guard !isStopping, let link = links[id], link.path == .relayed, !link.isRetired,
            let name = link.peer?.workload, let instance = link.session?.certificate.instance
        else { return }
        seekBetterWay(than: id)
        guard let provider = callees[name]?.providers[instance], let topic = callees[name]?.topic else {
            return seekReplica(instance)
        }
        if provider.link == nil { dial(instance, of: name, on: topic, isDirect: true) }
        if mayAsk(provider) { ask(instance, of: name, provider) }
    }

    /// Whether `old`, with the same instance, goes on only for the flows that it has.
    func isBetter(_ path: LinkPath, than old: LinkID) -> Bool {
        path != .relayed && links[old]?.path == .relayed
    }

    /// A session has ended: one that had given way to it is the best again.
    mutating func reinstate(insteadOf link: Link) {
        guard !link.isRetired, let instance = link.session?.certificate.instance else { return }
        let old = links.keys.sorted().first {
            links[$0]?.isRetired == true && links[$0]?.session?.certificate.instance == instance
                && links[$0]?.peer?.workload == link.peer?.workload
        }
        guard let old else { return }
        links[old]?.isRetired = false
        timers.remove(.retirement(old))
    }

    // MARK: As callee

    /// - Parameters:
    ///   - issuerKeyID: by which the node knows the caller's host.
    ///   - endpoints: where that host says that it is.
    mutating func callRequested(_ sealed: [UInt8], _ issuerKeyID: [UInt8], _ endpoints: [Endpoint]) {
        guard let credential, !isStopping else { return }
        do throws(CallRefusal) {
            guard callAllowance.take(at: now.monotonic) else { throw .tooOften }
            let keys = [credential.staticKey] + (formerStaticKey.map { [$0] } ?? [])
            let (request, caller) = try CallRequest.opened(
                sealed, by: keys, trusting: credential.bundle, at: now.wall)
            guard request.callee == instance else { throw .otherCallee }
            let age = request.time.milliseconds - now.wall.milliseconds
            guard age.magnitude <= Limits.peerClockSkew.milliseconds else {
                throw .otherTime(milliseconds: age)
            }
            guard answeredCalls.insert(request.number) else { throw .repeated }
            try judge(caller)
            guard caller.certificate.issuerKeyID == issuerKeyID else {
                throw .untrusted("the certificate's issuer doesn't match the host reported by mesh-node")
            }
            for endpoint in request.endpoints { try judge(endpoint, endpoints) }
            effects.append(.callBack(request.number, request.endpoints))
        } catch {
            refusedCalls &+= 1
            if error != .tooOften { log(.warning, "callback request refused: \(error)") }
        }
    }

    /// A callee calls back only callers that it accepts.
    private func judge(_ caller: VerifiedIdentity) throws(CallRefusal) {
        guard let subject = PolicySubject(caller.certificate) else {
            throw .untrusted("not a workload certificate")
        }
        let name = subject.workload
        guard !authorizer.isRevoked(subject), !authorizer.isOwnRevoked else { throw .revoked(name) }
        guard name != configuration.workload || !isReplica else { return }
        let isAccepted =
            serves.contains { authorizer.mayServe(name, port: $0).isAllowed }
            || configuration.servesWhatListens && configuration.accepts.contains { $0.from.matches(name) }
        guard isAccepted else { throw .notAccepted(name) }
    }

    private func judge(_ endpoint: Endpoint, _ endpoints: [Endpoint]) throws(CallRefusal) {
        let own = self.endpoints.all.filter { !self.endpoints.relays.contains($0) }
        guard endpoint.address.isOfOthers, !own.contains(where: { $0.address == endpoint.address }) else {
            throw .near(endpoint)
        }
        guard endpoints.contains(where: { $0.address == endpoint.address }) else { throw .foreign(endpoint) }
    }
}

extension IPAddress {
    /// Whether another host may have this address: not loopback, link-local, multicast, or a cloud's metadata service.
    var isOfOthers: Bool {
        if let v4 {
            let number = IPv4Address(number: v4)
            return AddressReach(number) != .never && !number.isForHostAlone
        }
        return !isLoopback && !(high == 0 && low == 0) && high >> 54 != 0x3FA && high >> 56 != 0xFF
    }
}

extension Limits {
    /// A dial that has led to nothing for so long: the callee is asked to connect. Quadrupled each time.
    static let callTimeout = MonotonicTime.Duration.milliseconds(250)
    static let callPauseMaximum = MonotonicTime.Duration.seconds(60)
    /// The time that a call back is given before a relay is tried; without one relays have their turn after `callTimeout`.
    static let relayTimeout = MonotonicTime.Duration.milliseconds(1_000)
    /// How often a direct way is looked for, where there is a relayed one: doubled each time.
    static let betterWayPause = MonotonicTime.Duration.seconds(5)
    static let betterWayPauseMaximum = MonotonicTime.Duration.seconds(300)
}
