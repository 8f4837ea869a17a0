// Detection of dead sessions and failover, after an address change or a partition.
//
// Theory of operation
//
//   TCP takes minutes to detect a dead path, and a session's lease takes 30 s to expire. To fail over sooner, a sidecar expects a
//   reply whenever it opens a flow, and probes with a CALLS message, which live peers normally answer:
//
//     flow opens ──(no reply in `livenessProbeDelay`)──▶ probe ──(no reply)──▶ unresponsive: dial in parallel
//
//   An idle session is probed immediately. The new flow is only offered (its data is held back), so that it can move to the next
//   session. Open flows stay on an unresponsive session until the lease expires, because the path may recover. If one end has
//   lost all the addresses that it started with, the session can't recover, and closes as soon as it is replaced.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// The liveness state of a session.
    struct SessionLiveness {
        var lastReceivedAt = MonotonicTime(nanoseconds: 0)
        /// When the wait for a reply started, or nil if none is expected.
        var awaitedSince: MonotonicTime?
        /// Whether a probe has been sent.
        var isAsked = false
        /// The byte counts of the session's flows at the last check.
        var byteCounts = SessionByteCounts()
        /// The number of times that the wait for a reply was extended because flow data was being transferred.
        var delays = 0
        /// Whether the probe has timed out.
        var isUnresponsive = false
        /// Whether the peer failed to accept or refuse a flow in time.
        var hasUnansweredFlow = false
    }

    struct SessionByteCounts {
        var sent: UInt64 = 0
        var received: UInt64 = 0
    }

    /// The addresses of both ends when a session began.
    struct AddressesAtSessionStart {
        var own: Set<IPAddress> = []
        /// The addresses that the peer had announced when the session began. Empty unless this sidecar dialled the peer as a callee.
        var theirs: Set<IPAddress> = []
    }

    /// Returns whether the session has been silent for so long that a new flow must hold back its data until the peer accepts the flow.
    func isSessionIdle(_ id: LinkID) -> Bool {
        guard let liveness = links[id]?.liveness else { return false }
        return liveness.isUnresponsive
            || now.monotonic - liveness.lastReceivedAt > Limits.sessionIdleThreshold
    }

    mutating func recordPeerActivity(on id: LinkID) {
        links.modifyValue(id) { [now] in $0.liveness = SessionLiveness(lastReceivedAt: now.monotonic) }
    }

    /// Starts waiting for a reply, for example because a flow is opening on the session.
    mutating func startPeerReplyTimeout(on id: LinkID) {
        guard links.readValue(id, { $0.liveness.awaitedSince }) == nil else { return }
        if isSessionIdle(id) { return sendLivenessProbe(on: id) }
        links.modifyValue(id) { [now] in $0.liveness.awaitedSince = now.monotonic }
        timers.set(.livenessProbe(id), at: now.monotonic + Limits.livenessProbeDelay)
    }

    private mutating func sendLivenessProbe(on id: LinkID) {
        guard let link = links[id], !link.liveness.isAsked, let name = link.peer?.workload,
            let callee = callees[name]
        else { return }
        var liveness = link.liveness
        liveness.awaitedSince = now.monotonic
        liveness.isAsked = true
        liveness.byteCounts = totalFlowByteCounts(on: link)
        links[id]?.liveness = liveness
        sendPortQuery(on: id, calledPorts: callee.interest, queryNumber: 0)
        timers.set(.livenessProbe(id), at: now.monotonic + Limits.livenessProbeTimeout)
    }

    mutating func handleLivenessTimer(_ id: LinkID) {
        guard !isStopping, let link = links[id], let since = link.liveness.awaitedSince else { return }
        guard link.liveness.isAsked else {
            // The timer may have been set for an earlier flow, so check the deadline again before probing.
            let due = since + Limits.livenessProbeDelay
            return now.monotonic < due ? timers.set(.livenessProbe(id), at: due) : sendLivenessProbe(on: id)
        }
        // Extend the wait while data is moving, because the probe's reply may be queued behind the data. If data is only being
        // sent, limit the number of extensions, because the data may just be filling kernel buffers. The limit is higher for a
        // peer on an earlier release, which would close this session as soon as a replacement session arrived.
        let before = link.liveness.byteCounts
        let after = totalFlowByteCounts(on: link)
        let isFull = after.sent &- before.sent >= Limits.saturatedPathBytes
        let delaysMaximum = link.supportsPortQueries ? 2 : 6
        if after.received != before.received || isFull && link.liveness.delays < delaysMaximum {
            links[id]?.liveness.byteCounts = after
            links[id]?.liveness.delays += 1
            return timers.set(.livenessProbe(id), at: now.monotonic + Limits.livenessProbeTimeout)
        }
        markUnresponsive(id)
    }

    private func totalFlowByteCounts(on link: PeerConnectionState) -> SessionByteCounts {
        var byteCounts = SessionByteCounts()
        for flow in link.flows.values {
            guard let permit = flows[flow]?.permit else { continue }
            byteCounts.sent &+= permit.bytesSent
            byteCounts.received &+= permit.bytesReceived
        }
        return byteCounts
    }

    private mutating func markUnresponsive(_ id: LinkID) {
        guard let link = links[id], let name = link.peer?.workload,
            let instance = link.session?.certificate.instance
        else { return }
        links[id]?.liveness.isUnresponsive = true
        if link.isRetired {
            // If this replaced session was already unresponsive, this timeout ends the grace period that `failOverSession` gave it.
            if link.liveness.isUnresponsive { cutFlowsStillOpening(on: link) }
            return closeSessionIfUnrecoverable(id)
        }
        log(.info, "session with \(name) is not responding; reconnecting")
        timers.remove(.redial(name, instance))
        connectToCalleeInstances(of: name)
    }

    // MARK: Failover

    /// Replaces the session `old` with `new`. If `old` is unresponsive, also retries elsewhere the outbound connections that are
    /// still holding back their data until the peer accepts them.
    mutating func failOverSession(from old: LinkID, to new: LinkID) {
        retireDuplicateSession(old, among: new, and: old)
        guard let link = links[old], link.liveness.isUnresponsive else { return }
        for id in link.flows.values.sorted() {
            guard let flow = flows[id], flow.direction == .outbound else { continue }
            if flow.isOffered {
                retryOnAnotherInstance(id, .unreachable, notifyPeer: true)
            } else if flow.port.protocol == .udp {
                // Close a UDP flow instead of moving it, because the program's next datagram creates a new flow.
                cutFlow(id, reason: .sessionLost, notifyPeer: true)
            }
        }
        // Give the old session a grace period. A peer that was merely paused replies on both sessions, and either reply may
        // arrive first.
        timers.set(.livenessProbe(old), at: now.monotonic + Limits.livenessProbeDelay)
        closeSessionIfUnrecoverable(old)
    }

    /// Closes the session's outbound flows that are still opening. The calling programs can reconnect over the newer session.
    private mutating func cutFlowsStillOpening(on link: PeerConnectionState) {
        for id in link.flows.values.sorted() {
            guard let flow = flows[id], flow.direction == .outbound, flow.phase == .opening else { continue }
            cutFlow(id, reason: .sessionLost, notifyPeer: true)
        }
    }

    private mutating func closeSessionIfUnrecoverable(_ id: LinkID) {
        guard let link = links[id], link.isRetired, link.liveness.isUnresponsive,
            haveSessionAddressesChanged(link)
        else {
            return
        }
        closeSession(id, .sessionLost)
    }

    private func haveSessionAddressesChanged(_ link: PeerConnectionState) -> Bool {
        let instance = link.session?.certificate.instance
        let provider = instance.flatMap { id in link.peer.flatMap { callees[$0.workload]?.providers[id] } }
        func haveAllAddressesChanged(_ then: Set<IPAddress>, _ now: Set<IPAddress>) -> Bool {
            !then.isEmpty && !now.isEmpty && then.isDisjoint(with: now)
        }
        return haveAllAddressesChanged(link.initialAddresses.theirs, provider?.announcement.addresses ?? [])
            || haveAllAddressesChanged(link.initialAddresses.own, endpoints.addresses)
    }

    // MARK: Address changes

    /// Probes the sessions with an instance whose announced addresses have changed.
    mutating func handleInstanceAddressChange(_ instance: InstanceID, _ name: PeerName) {
        // Cancel any pending dial to the old address, because it would block the new dial.
        if let dial = callees[name]?.providers[instance]?.link {
            callees[name]?.providers[instance]?.link = nil
            links[dial] = nil
            effects.append(.closeLink(dial, .duplicate))
        }
        timers.remove(.redial(name, instance))
        for id in links.keys.sorted() {
            guard let link = links[id], link.session?.certificate.instance == instance,
                link.peer?.workload == name
            else { continue }
            if link.isRetired, link.liveness.isUnresponsive {
                closeSessionIfUnrecoverable(id)
            } else {
                sendLivenessProbe(on: id)
            }
        }
    }

    /// Probes and redials all callees after this host's addresses have changed.
    mutating func handleOwnAddressChange() {
        for name in callees.keys.sorted() {
            let instances = callees[name]?.providers.keys.sorted {
                $0.bytes.lexicographicallyPrecedes($1.bytes)
            }
            for instance in instances ?? [] { handleInstanceAddressChange(instance, name) }
            connectToCalleeInstances(of: name)
        }
    }
}

extension SidecarCore.OwnReachableEndpoints {
    /// This host's own addresses.
    var addresses: Set<IPAddress> {
        Set(all.filter { !relays.contains($0) && !$0.address.isLoopback }.map(\.address))
    }
}

extension Announcement {
    var addresses: Set<IPAddress> { Set(ownEndpoints.map(\.address).filter { !$0.isLoopback }) }
}

extension Limits {
    /// A session that has been silent this long is probed before it carries a new flow's data.
    static let sessionIdleThreshold = MonotonicTime.Duration.seconds(1)
    /// How long to wait for a reply before sending a probe, and how long the probe may take.
    static let livenessProbeDelay = MonotonicTime.Duration.milliseconds(300)
    static let livenessProbeTimeout = MonotonicTime.Duration.milliseconds(700)
    /// A network path counts as alive but saturated if at least this many bytes are sent within the probe timeout.
    static let saturatedPathBytes: UInt64 = 65_536
}
