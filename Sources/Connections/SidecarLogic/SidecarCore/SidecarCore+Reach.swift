// Callbacks and relays for callees that can't be dialled directly, and upgrades to a direct path. In a callback, the callee opens
// the connection to the caller.
//
// Theory of operation
//
//     dial ──(no response in `callTimeout`)──▶ callback request ──▶ callee connects ──▶ we start a handshake
//       └──(still no response)──▶ the callee's relays, which the same dial tries last
//
//   A callback is requested only if this host accepts inbound connections. The dial tries the callee's own relays, plus other
//   reachable hosts (see SidecarCore+Detours.swift). The first session established cancels the other attempts. A direct session
//   replaces a relayed one for new flows; existing flows stay on the relayed session.
//
//   A callee calls back only replicas of its state store and callers that it accepts, and only at addresses that the caller's
//   host announces. The callee refuses its own addresses, loopback and link-local addresses.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The endpoints at which this sidecar is reachable.
    struct OwnReachableEndpoints {
        var all: [Endpoint] = []
        /// The endpoints that belong to relays.
        var relays: Set<Endpoint> = []
        /// The endpoints to which a peer may connect when this sidecar asks it to call back.
        var callable: [Endpoint] = []
        var zone: Zone?
    }

    // MARK: Requesting callbacks

    /// Returns whether the instance can be asked to connect back to this sidecar. Instances on this host are never asked, because
    /// they are directly reachable. Callback requests don't cross pools.
    func canRequestCallbackConnection(from provider: DiscoveredInstance) -> Bool {
        provider.pool == nil && isNodeConnected && (endpoints.relays.isEmpty || detours.isOpen)
            && !endpoints.callable.isEmpty
            && provider.certificate.issuerKeyID != credential?.certificate.issuerKeyID
    }

    /// Schedules a callback request, with backoff, for a dial that has just started.
    mutating func scheduleCallbackRequest(workload name: PeerName, instance: InstanceID) {
        guard let provider = callees[name]?.providers[instance], canRequestCallbackConnection(from: provider),
            timers[.call(name, instance)] == nil
        else { return }
        let pause = min(Limits.callTimeout * (1 << min(provider.requests * 2, 16)), Limits.callPauseMaximum)
        timers.set(.call(name, instance), at: now.monotonic + pause)
    }

    mutating func handleCallbackRequestTimer(_ name: PeerName, _ instance: InstanceID) {
        guard !isStopping, let callee = callees[name], let provider = callee.providers[instance],
            canRequestCallbackConnection(from: provider), now.monotonic < provider.expiry,
            !callee.sessions.contains(where: { isDirectSession($0, to: instance) })
        else { return }
        callees[name]?.providers[instance]?.requests &+= 1
        requestCallbackConnection(from: instance, of: name, announced: provider)
    }

    private mutating func requestCallbackConnection(
        from instance: InstanceID, of name: PeerName, announced provider: DiscoveredInstance
    ) {
        guard let topic = callees[name]?.topic else { return }
        lastLink += 1
        let id = LinkID(number: lastLink)
        links[id] = PeerConnectionState(
            phase: .awaitingCallback(name, instance), establishedAt: now.monotonic)
        timers.set(.callbackTimeout(id), at: now.monotonic + Limits.callBackDuration)
        let announcement = provider.announcement
        effects.append(
            .askForCall(
                id,
                PeerDialTarget(
                    endpoints: [], staticKey: announcement.staticKey, workload: name.nameInPool, topic: topic,
                    versions: announcement.versions)))
    }

    /// Builds the request that asks a callee to connect back to this sidecar, for the `askForCall` effect. Returns nil if the
    /// request is no longer needed or can't be built.
    ///
    /// - Parameter number: a random ID. Both this ID and the `ephemeral` key must be unique to this request.
    package func makeCallbackRequest(
        for id: LinkID, callbackID number: CallbackID, ephemeralKey ephemeral: X25519KeyPair, at now: Now
    ) -> ForwardedCallbackRequest? {
        guard case .awaitingCallback(let name, let instance)? = links[id]?.phase, let credential,
            let provider = callees[name]?.providers[instance]
        else { return nil }
        let request = CallbackRequest(
            number: number, callee: instance, endpoints: endpoints.callable, time: now.wall)
        let sealed = try? request.signAndEncrypt(
            to: provider.announcement.staticKey, by: credential, ephemeral: ephemeral)
        return sealed.map {
            ForwardedCallbackRequest(
                number: number, callee: instance, issuerKeyID: credential.certificate.issuerKeyID, sealed: $0)
        }
    }

    mutating func handleCallbackTimeout(_ id: LinkID) {
        guard case .awaitingCallback? = links[id]?.phase else { return }
        links[id] = nil
        effects.append(.closeLink(id, .unreachable))
    }

    private func isDirectSession(_ id: LinkID, to instance: InstanceID) -> Bool {
        links[id]?.session?.certificate.instance == instance && links[id]?.path != .relayed
    }

    /// If the connection `id` is waiting for an instance to connect back to this sidecar, returns that instance.
    func instanceExpectedToCallBack(on id: LinkID) -> (name: PeerName, instance: InstanceID)? {
        if case .awaitingCallback(let name, let instance)? = links[id]?.phase { return (name, instance) }
        return nil
    }

    /// Cancels the other connection attempts to an instance once one has succeeded.
    mutating func cancelOtherConnectionAttempts(
        besides id: LinkID, to instance: InstanceID, of name: PeerName
    ) {
        callees[name]?.providers[instance]?.requests = 0
        timers.remove(.call(name, instance))
        for other in links.keys.sorted() where other != id {
            let attempt = dialledInstance(of: other) ?? instanceExpectedToCallBack(on: other)
            guard let attempt, attempt == (name, instance) else { continue }
            clearPendingDial(connection: other, to: dialledInstance(of: other))
            timers.remove(.callbackTimeout(other))
            links[other] = nil
            effects.append(.closeLink(other, .duplicate))
        }
    }

    // MARK: Upgrading to a direct path

    /// Describes why the direct path failed. Returns nil for a direct session.
    func describeWhyDirectPathFailed(
        to instance: InstanceID, of name: PeerName, currentPath path: SessionConnectionKind
    ) -> String? {
        guard path != .direct, let callee = callees[name] else { return nil }
        let endpoints = callee.providers[instance]?.announcement.ownEndpoints.filter {
            !$0.address.isLoopback
        }
        let direct = callee.problem ?? endpoints?.first.map { "\($0) is not responding" }
        guard path == .relayed, !self.endpoints.relays.isEmpty, !detours.isOpen else { return direct }
        return (direct.map { $0 + ", and " } ?? "") + "this host cannot accept inbound connections"
    }

    /// Schedules the next attempt to replace a relayed session with a direct one.
    mutating func scheduleDirectPathRetry(for id: LinkID) {
        guard let link = links[id], link.path == .relayed, link.session?.isInitiator == true else { return }
        let age = now.monotonic - link.establishedAt
        timers.set(
            .directPathRetry(id),
            at: now.monotonic + min(max(age, Limits.directPathRetryDelay), Limits.directPathRetryDelayMaximum)
        )
    }

    mutating func retryDirectPathForRelayedSession(_ id: LinkID) {
        guard !isStopping, let link = links[id], link.path == .relayed, !link.isRetired,
            let name = link.peer?.workload, let instance = link.session?.certificate.instance
        else { return }
        scheduleDirectPathRetry(for: id)
        guard let provider = callees[name]?.providers[instance] else {
            if !name.isForeign { dialReplicaDirectly(instance) }
            return
        }
        if provider.link == nil { dial(instance, of: name, isDirect: true) }
        if canRequestCallbackConnection(from: provider) {
            requestCallbackConnection(from: instance, of: name, announced: provider)
        }
    }

    /// Whether a new session on `path` is preferred to the session `old`, which is the case if only `old` is relayed.
    func isUpgradeFromRelayedPath(_ path: SessionConnectionKind, replacing old: LinkID) -> Bool {
        path != .relayed && links[old]?.path == .relayed
    }

    /// Called after the session `link` has closed. If `link` had replaced another session with the same instance, puts that other
    /// session back into use.
    mutating func reactivateReplacedSession(afterClosing link: PeerConnectionState) {
        guard !link.isRetired, let instance = link.session?.certificate.instance else { return }
        let old = links.keys.sorted().first {
            links[$0]?.isRetired == true && links[$0]?.session?.certificate.instance == instance
                && links[$0]?.peer?.workload == link.peer?.workload
        }
        guard let old else { return }
        links[old]?.isRetired = false
        timers.remove(.retirement(old))
    }

    // MARK: Answering callback requests

    /// Validates a callback request and connects to the caller.
    ///
    /// - Parameters:
    ///   - issuerKeyID: identifies the caller's host to the node.
    ///   - endpoints: the endpoints that the caller's host announces.
    mutating func connectBackToCaller(
        encryptedRequest sealed: [UInt8], callerIssuerKeyID issuerKeyID: [UInt8],
        callerHostEndpoints endpoints: [Endpoint]
    ) {
        guard let credential, !isStopping else { return }
        do throws(CallbackRefusal) {
            guard callbackRateLimit.tryTakeToken(at: now.monotonic) else { throw .tooOften }
            let keys = [credential.staticKey] + (previousStaticKey.map { [$0] } ?? [])
            let (request, caller) = try CallbackRequest.decryptAndVerify(
                sealed, by: keys, trusting: credential.bundle, at: now.wall)
            guard request.callee == instance else { throw .otherCallee }
            let age = request.time.milliseconds - now.wall.milliseconds
            guard age.magnitude <= Limits.peerClockSkew.milliseconds else {
                throw .otherTime(milliseconds: age)
            }
            guard handledCallbacks.insertIfNew(request.number) else { throw .repeated }
            try validateCallbackRequester(caller)
            guard caller.certificate.issuerKeyID == issuerKeyID else {
                throw .untrusted("the certificate's issuer doesn't match the host reported by mesh-node")
            }
            for endpoint in request.endpoints {
                try validateCallbackEndpoint(endpoint, callerHostEndpoints: endpoints)
            }
            effects.append(.callBack(request.number, request.endpoints))
        } catch {
            refusedCalls &+= 1
            if error != .tooOften { log(.warning, "callback request refused: \(error)") }
        }
    }

    /// Throws unless the certificate of the workload that requests a callback is valid, and this workload accepts it.
    private func validateCallbackRequester(_ caller: VerifiedIdentity) throws(CallbackRefusal) {
        guard let subject = PolicySubject(caller.certificate, issuer: caller.chain.issuer),
            let workload = subject.workload.local
        else {
            throw .untrusted("not a workload certificate")
        }
        let name = subject.workload
        guard !authorizer.isRevoked(subject), !authorizer.isOwnCertificateRevoked else {
            throw .revoked(workload)
        }
        guard name != configuration.workload || !isReplica else { return }
        let isAccepted =
            servedPorts.contains { authorizer.authorizeInboundByConfig(from: name, port: $0).isAllowed }
            || configuration.servesDetectedPorts
                && authorizer.resolvedConfiguration.accepts.contains { $0.from.matches(name) }
        guard isAccepted else { throw .notAccepted(workload) }
    }

    private func validateCallbackEndpoint(_ endpoint: Endpoint, callerHostEndpoints endpoints: [Endpoint])
        throws(CallbackRefusal)
    {
        let own = self.endpoints.all.filter { !self.endpoints.relays.contains($0) }
        guard endpoint.address.canBelongToRemoteHost, !own.contains(where: { $0.address == endpoint.address })
        else {
            throw .near(endpoint)
        }
        guard endpoints.contains(where: { $0.address == endpoint.address }) else { throw .foreign(endpoint) }
    }
}

extension Limits {
    /// How long a dial may take before a callback is requested. Quadruples with each request.
    static let callTimeout = MonotonicTime.Duration.milliseconds(250)
    static let callPauseMaximum = MonotonicTime.Duration.seconds(60)
    /// How long a connection attempt waits for the callee to connect back, before it tries relaying through other hosts. If the
    /// callee can't be asked to connect back, the wait is `callTimeout` instead.
    static let relayTimeout = MonotonicTime.Duration.milliseconds(1_000)
    /// The delay before a relayed session retries the direct path. Doubles with each attempt.
    static let directPathRetryDelay = MonotonicTime.Duration.seconds(5)
    static let directPathRetryDelayMaximum = MonotonicTime.Duration.seconds(300)
}
