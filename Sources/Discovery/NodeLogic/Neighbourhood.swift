// This node's connections to other nodes: which addresses it dials, and when; which connections it gives up; when it announces
// itself to those nearby.
//
// Theory of operation
//
//   seeds ────────────────────────┐
//   hosts that were met, or heard ┼─▶ candidates ──▶ dial ──▶ met ──▶ parted ──▶ (a pause) ──▶ dial
//   of, also by LAN announcements         │       │                                          ▲
//   found on the internet ────────┘       │                                          │
//                                         └── wanted by nobody any more ──▶ drop     └── doubles up to a limit, and is
//                                                                                        short again after a meeting
//
//   All endpoints of an unconnected host are dialled, one soon after the other, and by one of two hosts sooner
//   than by the other. Once it is connected, by whichever side, the rest is dropped. While one is missing, this host
//   announces itself on its local network: both may have moved.
//
//   Beyond some 20 hosts these are a few that are chosen by chance (NeighbourSelection), and not all. Seeds are then wanted while
//   there are few others: else all would lean on them.
//
//   The shell dials, listens and announces, and says what came of it; it never decides whether to try again.

import Identity
import Overlay
import Primitives
import SidecarProtocol
import Workloads

package struct Neighbourhood: Sendable {
    package typealias Link = TopicTable.Neighbour

    package enum Effect: Equatable, Sendable {
        case dial(String)
        /// Give this address up, with the connection that it has led to.
        case drop(String)
        /// Close this connection.
        case part(Link, because: String)
        /// Say on the local network where this host is.
        case announceOnLAN
        /// A problem that this address didn't have before.
        case tell(String, problem: String)
    }

    private enum Source: Hashable { case configuration, hosts, internet }

    private enum Timer: Hashable {
        case dial(String)
        case lanAnnouncement
        case review
    }

    private struct Candidate {
        var sources: Set<Source> = []
        /// The address is being dialled, or connected.
        var isBusy = false
        var pause = Limits.seedDelayMinimum
        /// Since when it is connected.
        var met: MonotonicTime?
        /// The pause after a connection that ended at once: a host that refuses us is dialled ever less often.
        var pauseAfterRefusal = Limits.seedDelayMinimum
        var problem: String?
    }

    private struct Meeting {
        let host: String?
        /// The dialled address; nil for an incoming connection.
        let address: String?
        /// This host's own address of the connection.
        let own: IPAddress?
    }

    private var candidates: [String: Candidate] = [:]
    private var links: [Link: Meeting] = [:]
    private var timers = TimerQueue<Timer, MonotonicTime>()
    private var hosts: [KnownHost] = []
    private var ownName = ""
    private var missing: Set<String> = []
    private var ownEndpoints: [Endpoint] = []
    private var seeds: [String] = []
    /// This host has enough neighbours in a large domain.
    private var needsNoSeeds = false
    private var seeksHosts = false
    private var announcesOnLAN = false
    private var lanDiscoveryPause = Limits.lanDiscoveryPause
    private var few: NeighbourSelection
    /// Set if this node is a guest's.
    private var guest: GuestDialling?

    /// - Parameter chance: any number, by which hosts of a large domain choose different neighbours.
    package init(chance: UInt64 = 0) { few = NeighbourSelection(chance: chance) }

    package init(guest name: String) {
        self.init()
        guest = GuestDialling(name: name)
    }

    /// When `passTime` wants to be called next.
    package var nextDeadline: MonotonicTime? { mutating get { timers.next } }

    package func isWanted(_ address: String) -> Bool { candidates[address]?.sources.isEmpty == false }

    /// This neighbour is replaced, for its faults.
    package mutating func avoid(
        _ link: Link, because reason: String, at now: MonotonicTime
    ) -> [Effect] {
        guard let host = links[link]?.host else { return [] }
        // A guest avoids a host that is full, and which may soon have room.
        few.avoid(
            host, for: guest == nil ? Limits.overlayRefusalDuration : Limits.hostFailureDuration, at: now)
        let links = links.filter { $0.value.host == host }.keys.sorted { $0.number < $1.number }
        return links.map { .part($0, because: reason) }
    }

    /// Whether the host was replaced not long ago.
    package func avoids(_ host: String, at now: MonotonicTime) -> Bool { few.avoids(host, at: now) }

    /// This guest has a certificate by another root or token. Its host learns of that from a new handshake.
    package mutating func guestRenewed(at now: MonotonicTime) -> [Effect] {
        guest?.endPause()
        let parting: [Effect] = links.keys.sorted { $0.number < $1.number }.map {
            .part($0, because: "this guest has a new certificate")
        }
        return parting + seek(at: now)
    }

    // MARK: Sources

    package mutating func follow(_ configuration: NodeConfiguration, at now: MonotonicTime) -> [Effect] {
        seeksHosts = configuration.discovers(by: .hosts)
        announcesOnLAN = configuration.discovers(by: .lan)
        seeds = configuration.otherSeeds
        return seek(at: now)
    }

    /// These are all hosts of the domain that were seen.
    package mutating func know(_ hosts: [KnownHost], at now: MonotonicTime) -> [Effect] {
        self.hosts = hosts.filter { !$0.isOwn }
        ownName = hosts.first(where: \.isOwn)?.name ?? ""
        return seek(at: now)
    }

    /// Where this host is now, and where its node is called.
    package mutating func stand(
        at addresses: Set<IPAddress>, called endpoints: [Endpoint], at now: MonotonicTime
    ) -> [Effect] {
        if endpoints != ownEndpoints { lanDiscoveryPause = Limits.lanDiscoveryPause }
        ownEndpoints = endpoints
        // A connection from an address that this host has lost is dead, which would be noticed late.
        let lost = links.filter { link in
            link.value.own.map { !$0.isNear && !addresses.contains($0) } ?? false
        }
        return lost.sorted { $0.key.number < $1.key.number }.map { link in
            .part(link.key, because: "this host no longer has the address \(link.value.own!)")
        } + seek(at: now)
    }

    /// These were found on the internet, where anybody may leave addresses; no others are dialled for that reason.
    package mutating func find(_ addresses: [String], at now: MonotonicTime) -> [Effect] {
        let own = Set(ownEndpoints.map { "\($0)" })
        return want(addresses.filter { !own.contains($0) }.map { ($0, now) }, from: .internet)
    }

    /// A host that was seen isn't connected, or none was ever seen.
    package var isMissingHosts: Bool { !missing.isEmpty || hosts.isEmpty && links.isEmpty }

    private mutating func seek(at now: MonotonicTime) -> [Effect] {
        var linked: [String: [String]] = [:]
        for link in links.values {
            if let host = link.host { linked[host, default: []] += [link.address].compactMap { $0 } }
        }
        if guest != nil { return seekHost(linked: linked, at: now) }
        // All hosts have dialled the one that invited them, which would keep all those links in a large domain.
        let chosen = few.choose(
            among: hosts, linked: linked.mapValues { !$0.allSatisfy(seeds.contains) }, own: ownName, at: now)
        if let due = few.nextDeadline { timers.set(.review, at: max(due, now + .milliseconds(100))) }
        var addresses: [(String, MonotonicTime)] = []
        for host in hosts
        where seeksHosts && chosen?.contains(host.name) != false && !few.avoids(host.name, at: now) {
            // A host that is connected already stays so by the address that it has.
            let endpoints = host.endpoints.filter { !ownEndpoints.contains($0) && !$0.address.isLoopback }
            // If two hosts look for each other, one dials first, since one connection is enough.
            let turn: UInt64 = ownName < host.name ? 0 : 1
            for (index, address) in (linked[host.name] ?? endpoints.map { "\($0)" }).enumerated() {
                addresses.append((address, now + Limits.nextPlaceDelay * (UInt64(index) + turn)))
            }
        }
        noteMissing((chosen ?? Set(hosts.map(\.name))).subtracting(linked.keys), at: now)
        // Add new addresses first, so that a connection that both sources want isn't dropped.
        let effects = want(Array(addresses.prefix(Limits.neighboursMaximum / 2)), from: .hosts)
        reviewSeeds(isLarge: chosen != nil)
        return effects + want(needsNoSeeds ? [] : seeds.map { ($0, now) }, from: .configuration)
    }

    private mutating func seekHost(linked: [String: [String]], at now: MonotonicTime) -> [Effect] {
        let usable: [KnownHost] = hosts.filter { !few.avoids($0.name, at: now) }
        let addresses: [String] = guest?.addresses(hosts: usable, seeds: seeds, linked: linked, at: now) ?? []
        if let due = guest?.nextChange(after: now) { timers.set(.review, at: due) }
        return want(
            addresses.enumerated().map { ($1, now + Limits.nextPlaceDelay * UInt64($0)) }, from: .hosts)
    }

    private mutating func reviewSeeds(isLarge: Bool) {
        let others = Set(
            links.values.filter { link in link.address.map { !seeds.contains($0) } ?? true }.map(\.host))
        let least = Limits.overlayLinksMinimum
        needsNoSeeds = isLarge && seeksHosts && others.count >= (needsNoSeeds ? least / 2 : least - 1)
    }

    private mutating func noteMissing(_ names: Set<String>, at now: MonotonicTime) {
        if !names.isSubset(of: missing) {
            lanDiscoveryPause = Limits.lanDiscoveryPause
            timers.remove(.lanAnnouncement)
        }
        missing = names
        if !announcesOnLAN || names.isEmpty {
            timers.remove(.lanAnnouncement)
        } else if timers[.lanAnnouncement] == nil {
            timers.set(.lanAnnouncement, at: now + lanDiscoveryPause)
        }
    }

    /// `source` wants these addresses from now on, and no others; each is dialled at its time.
    private mutating func want(_ addresses: [(String, MonotonicTime)], from source: Source) -> [Effect] {
        var effects: [Effect] = []
        let wanted = Set(addresses.map(\.0))
        for (address, candidate) in candidates.sorted(by: { $0.key < $1.key })
        where candidate.sources.contains(source) && !wanted.contains(address) {
            candidates[address]?.sources.remove(source)
            guard !isWanted(address) else { continue }
            if candidate.isBusy {
                effects.append(.drop(address))
            } else {
                candidates[address] = nil
                timers.remove(.dial(address))
            }
        }
        for (address, time) in addresses {
            candidates[address, default: Candidate()].sources.insert(source)
            // An address that waits for its next turn goes on waiting.
            if candidates[address]?.isBusy == false, timers[.dial(address)] == nil {
                timers.set(.dial(address), at: time)
            }
        }
        return effects
    }

    // MARK: Meetings

    /// The handshake with a host's node has succeeded.
    ///
    /// - Parameter address: where it was dialled; nil where it has connected to this one.
    package mutating func met(
        _ link: Link, _ host: String?, at address: String?, from own: IPAddress?, at now: MonotonicTime
    ) -> [Effect] {
        links[link] = Meeting(host: host, address: address, own: own)
        if let address {
            candidates[address]?.pause = Limits.seedDelayMinimum
            candidates[address]?.met = now
            candidates[address]?.problem = nil
        }
        return seek(at: now)
    }

    /// A connection has ended, or never came about.
    ///
    /// - Parameters:
    ///   - link: nil where there was none.
    ///   - chance: any number. Hosts that lose each other all at once don't come back all at once.
    package mutating func parted(
        _ link: Link?, from address: String?, because reason: String, at now: MonotonicTime,
        chance: UInt64 = 0
    ) -> [Effect] {
        if let link { links[link] = nil }
        guard let address, let candidate = candidates[address], candidate.isBusy else { return seek(at: now) }
        guard isWanted(address) else {
            candidates[address] = nil
            return seek(at: now)
        }
        var pause = candidate.pause
        candidates[address]?.pause = min(pause * 2, Limits.seedDelayMaximum)
        if let met = candidate.met {
            let wasRefused = now - met < Limits.seedMeetingMinimum
            if wasRefused { pause = candidate.pauseAfterRefusal }
            candidates[address]?.pauseAfterRefusal =
                wasRefused ? min(pause * 2, Limits.seedDelayMaximum) : Limits.seedDelayMinimum
        }
        candidates[address]?.met = nil
        candidates[address]?.isBusy = false
        candidates[address]?.problem = reason
        if link == nil { noteFailure(at: address, now) }
        let less = pause.nanoseconds / 1_024 * (chance % 256)
        timers.set(.dial(address), at: now + .init(nanoseconds: pause.nanoseconds - less))
        return (candidate.problem == reason ? [] : [.tell(address, problem: reason)]) + seek(at: now)
    }

    private mutating func noteFailure(at address: String, _ now: MonotonicTime) {
        let host = hosts.first { $0.endpoints.contains { "\($0)" == address } }
        // A host with several endpoints may answer at the next.
        guard let host, host.endpoints.allSatisfy({ candidates["\($0)"]?.isBusy != true }) else { return }
        few.failed(host.name, at: now)
    }

    package mutating func passTime(to now: MonotonicTime) -> [Effect] {
        var effects: [Effect] = []
        while let timer = timers.popDue(at: now) {
            switch timer {
            case .dial(let address):
                candidates[address]?.isBusy = true
                effects.append(.dial(address))
            case .lanAnnouncement:
                effects.append(.announceOnLAN)
                lanDiscoveryPause = min(lanDiscoveryPause * 2, Limits.lanDiscoveryPauseMaximum)
                timers.set(.lanAnnouncement, at: now + lanDiscoveryPause)
            case .review: effects += seek(at: now)
            }
        }
        return effects
    }
}

extension IPAddress {
    /// On this host, or on the same link whatever happens to other addresses.
    fileprivate var isNear: Bool { isLoopback || (v4.map { $0 >> 16 == 0xA9FE } ?? (high >> 54 == 0x3FA)) }
}

extension Limits {
    /// The delay between the first dials to several endpoints of one host.
    static let nextPlaceDelay = MonotonicTime.Duration.milliseconds(300)
    /// The interval between LAN announcements while a host is missing; doubled each time.
    static let lanDiscoveryPause = MonotonicTime.Duration.seconds(2)
    static let lanDiscoveryPauseMaximum = MonotonicTime.Duration.seconds(60)
}
