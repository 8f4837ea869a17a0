// Sessions whose path is dead: a host has another address, or there is a partition.
//
// Theory of operation
//
//   TCP says so after minutes, and a lease after 30 s. So a sidecar that begins a flow on a session waits for a reply, and
//   asks for one:
//
//       a flow begins ──(nothing for `wordDuration`)──▶ CALLS, which every peer answers ──(nothing)──▶ mute: dialled beside it
//
//   On a session that has been quiet both happen at once, and the flow is only offered: the mute session has none of its
//   bytes, and so it can go to the next one. What is open on a mute session stays until its lease ends, since the path may
//   come back. It ends at once where the path can't: one end is at none of the addresses that it had when the two met.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// A peer's signs of life.
    struct Liveness {
        var heardAt = MonotonicTime(nanoseconds: 0)
        /// Since when a reply is awaited; nil while none is.
        var awaitedSince: MonotonicTime?
        /// The peer was asked for a reply.
        var isAsked = false
        /// The byte counts of the session's flows at the last check.
        var moved = Moved()
        /// How often the wait for a reply was extended because of data being sent.
        var delays = 0
        /// The peer was asked, and hasn't replied.
        var isMute = false
        /// The peer left a flow unanswered.
        var isSilent = false
    }

    struct Moved {
        var sent: UInt64 = 0
        var received: UInt64 = 0
    }

    /// The addresses of both ends when a session began.
    struct Ways {
        var own: Set<IPAddress> = []
        /// As announced; empty at the end that was called.
        var theirs: Set<IPAddress> = []
    }

    /// Whether nothing has been heard for so long that a flow had better be offered.
    func isQuiet(_ id: LinkID) -> Bool {
        guard let hearing = links[id]?.hearing else { return false }
        return hearing.isMute || now.monotonic - hearing.heardAt > Limits.quietDuration
    }

    mutating func heard(from id: LinkID) {
        links.change(id) { [now] in $0.hearing = Liveness(heardAt: now.monotonic) }
    }

    /// A flow begins on the session, so a reply is expected.
    mutating func awaitWord(of id: LinkID) {
        guard links[id]?.hearing.awaitedSince == nil else { return }
        if isQuiet(id) { return askForWord(of: id) }
        links.change(id) { [now] in $0.hearing.awaitedSince = now.monotonic }
        timers.set(.word(id), at: now.monotonic + Limits.wordDuration)
    }

    private mutating func askForWord(of id: LinkID) {
        guard let link = links[id], !link.hearing.isAsked, let name = link.peer?.workload,
            let callee = callees[name]
        else { return }
        var hearing = link.hearing
        hearing.awaitedSince = now.monotonic
        hearing.isAsked = true
        hearing.moved = moved(on: link)
        links[id]?.hearing = hearing
        ask(id, callee.interest, 0)
        timers.set(.word(id), at: now.monotonic + Limits.wordTimeout)
    }

    mutating func wordDue(_ id: LinkID) {
        guard !isStopping, let link = links[id], let since = link.hearing.awaitedSince else { return }
        guard link.hearing.isAsked else {
            // The timer may be an earlier flow's.
            let due = since + Limits.wordDuration
            return now.monotonic < due ? timers.set(.word(id), at: due) : askForWord(of: id)
        }
        // The answer may wait behind what is moving. What is sent may only fill the kernel's buffers, though. A peer of an
        // earlier release has more time, since it would end this session for the next one.
        let before = link.hearing.moved
        let after = moved(on: link)
        let isFull = after.sent &- before.sent >= Limits.movingBytes
        let delaysMaximum = link.answersQuestions ? 2 : 6
        if after.received != before.received || isFull && link.hearing.delays < delaysMaximum {
            links[id]?.hearing.moved = after
            links[id]?.hearing.delays += 1
            return timers.set(.word(id), at: now.monotonic + Limits.wordTimeout)
        }
        becameMute(id)
    }

    private func moved(on link: Link) -> Moved {
        var moved = Moved()
        for flow in link.flows.values {
            guard let permit = flows[flow]?.permit else { continue }
            moved.sent &+= permit.bytesSent
            moved.received &+= permit.bytesReceived
        }
        return moved
    }

    private mutating func becameMute(_ id: LinkID) {
        guard let link = links[id], let name = link.peer?.workload,
            let instance = link.session?.certificate.instance
        else { return }
        links[id]?.hearing.isMute = true
        if link.isRetired {
            // The session was mute before, and has let the last wait of `giveWay` pass.
            if link.hearing.isMute { cutUnanswered(on: link) }
            return endIfGone(id)
        }
        log(.info, "session with \(name) is not responding; reconnecting")
        timers.remove(.redial(name, instance))
        connect(name)
    }

    // MARK: The next session

    /// A newer session with the same instance is there.
    mutating func giveWay(_ old: LinkID, to new: LinkID) {
        retire(old, inFavourOf: new, or: old)
        guard let link = links[old], link.hearing.isMute else { return }
        for id in link.flows.values.sorted() {
            guard let flow = flows[id], flow.direction == .outbound else { continue }
            if flow.isOffered {
                move(id, .unreachable, tellPeer: true)
            } else if flow.port.protocol == .udp {
                // The next datagram makes a new association.
                cut(id, .sessionLost, tellPeer: true)
            }
        }
        // A peer that was only paused answers on both sessions now, in either order.
        timers.set(.word(old), at: now.monotonic + Limits.wordDuration)
        endIfGone(old)
    }

    /// Cuts the flows that are still opening. Their programs can reconnect over the newer session.
    private mutating func cutUnanswered(on link: Link) {
        for id in link.flows.values.sorted() {
            guard let flow = flows[id], flow.direction == .outbound, flow.phase == .opening else { continue }
            cut(id, .sessionLost, tellPeer: true)
        }
    }

    private mutating func endIfGone(_ id: LinkID) {
        guard let link = links[id], link.isRetired, link.hearing.isMute, isGone(link) else { return }
        close(id, .sessionLost)
    }

    private func isGone(_ link: Link) -> Bool {
        let instance = link.session?.certificate.instance
        let provider = instance.flatMap { id in link.peer.flatMap { callees[$0.workload]?.providers[id] } }
        func isLeft(_ then: Set<IPAddress>, _ now: Set<IPAddress>) -> Bool {
            !then.isEmpty && !now.isEmpty && then.isDisjoint(with: now)
        }
        return isLeft(link.ways.theirs, provider?.announcement.addresses ?? [])
            || isLeft(link.ways.own, endpoints.addresses)
    }

    // MARK: Other addresses

    /// An instance announces different or additional addresses.
    mutating func instanceMoved(_ instance: InstanceID, _ name: WorkloadName) {
        // A dial to where it was would only stand in the way.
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
            if link.isRetired, link.hearing.isMute { endIfGone(id) } else { askForWord(of: id) }
        }
    }

    /// This host's addresses have changed.
    mutating func hostMoved() {
        for name in callees.keys.sorted() {
            let instances = callees[name]?.providers.keys.sorted {
                $0.bytes.lexicographicallyPrecedes($1.bytes)
            }
            for instance in instances ?? [] { instanceMoved(instance, name) }
            connect(name)
        }
    }
}

extension SidecarCore.OwnEndpoints {
    /// This host's own addresses.
    var addresses: Set<IPAddress> {
        Set(all.filter { !relays.contains($0) && !$0.address.isLoopback }.map(\.address))
    }
}

extension Announcement {
    var addresses: Set<IPAddress> { Set(ownEndpoints.map(\.address).filter { !$0.isLoopback }) }
}

extension Limits {
    /// A session on which nothing was heard for so long is asked before it gets a flow's bytes.
    static let quietDuration = MonotonicTime.Duration.seconds(1)
    /// How long a flow's session may be silent before it is asked for a reply, and how long the reply may take.
    static let wordDuration = MonotonicTime.Duration.milliseconds(300)
    static let wordTimeout = MonotonicTime.Duration.milliseconds(700)
    /// Bytes that move within that time on a live, saturated path.
    static let movingBytes: UInt64 = 65_536
}
