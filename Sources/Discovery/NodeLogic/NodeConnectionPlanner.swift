// Manages this node's connections to other nodes: which addresses it dials and when, which connections it closes, and when it
// announces itself on the local network.
//
// Theory of operation
//
//   configured seeds ─────────┐
//   known hosts (also those   ┼─▶ candidates ──▶ dial ──▶ connected ──▶ closed ──▶ (backoff) ──▶ dial
//   from LAN announcements)   │       │                                               ▲
//   found on the internet ────┘       │                                               │
//                                     └── no source lists it any more ──▶ drop        └── doubles up to a limit, and is
//                                                                                         reset by a successful connection
//
//   All endpoints of an unconnected host are dialled in quick succession, and of two hosts, one dials earlier than the other.
//   Once either side has connected, the remaining attempts are dropped. While a host is missing, this host announces itself on
//   its local network, because both may have changed their addresses.
//
//   Above about 20 hosts, only a few randomly chosen hosts are dialled (NeighbourSelection). Seeds are then dialled only while
//   there are few other neighbours, because otherwise all hosts would depend on them.
//
//   The I/O layer dials, listens, announces and reports the results; this type decides whether to dial again.

import Identity
import Overlay
import Primitives
import SidecarProtocol
import Workloads

package struct NodeConnectionPlanner: Sendable {
    package typealias Link = TopicTable.NeighbourConnectionID

    package enum Effect: Equatable, Sendable {
        case dial(String)
        /// Stop dialling this address, and close any connection to it.
        case drop(String)
        /// Close this connection.
        case part(Link, because: String)
        /// Announce this host's endpoints on the local network.
        case announceOnLAN
        /// Report a problem with the connection to this address. A repeated problem is emitted again only if a connection has
        /// succeeded in between.
        case tell(String, problem: String)
    }

    private enum AddressSource: Hashable { case configuration, hosts, internet }

    private enum TimerKind: Hashable {
        case dial(String)
        case lanAnnouncement
        case review
    }

    private struct DialCandidate {
        var sources: Set<AddressSource> = []
        /// Whether the address is being dialled or is connected.
        var isBusy = false
        var pause = Limits.seedDelayMinimum
        /// The time at which the current connection was established; nil while unconnected.
        var met: MonotonicTime?
        /// The delay before redialling after a connection that closed immediately. The delay grows, so that a host that rejects
        /// this node is dialled less and less often.
        var pauseAfterRefusal = Limits.seedDelayMinimum
        var problem: String?
    }

    private struct ConnectionInfo {
        let host: String?
        /// The dialled address; nil for an incoming connection.
        let address: String?
        /// The connection's local IP address.
        let own: IPAddress?
    }

    private var candidates: [String: DialCandidate] = [:]
    private var links: [Link: ConnectionInfo] = [:]
    private var timers = TimerQueue<TimerKind, MonotonicTime>()
    private var hosts: [KnownHost] = []
    private var ownName = ""
    private var missing: Set<String> = []
    private var ownEndpoints: [Endpoint] = []
    private var seeds: [String] = []
    /// Whether this host has stopped dialling its configured seed addresses, because the domain is large and the host has enough
    /// other connections.
    private var needsNoSeeds = false
    private var seeksHosts = false
    private var announcesOnLAN = false
    private var lanDiscoveryPause = Limits.lanDiscoveryPause
    private var few: NeighbourSelection
    /// Chooses the host to connect to, if this node runs in a container that joined without being a host. Otherwise nil.
    private var guest: GuestHostSelector?

    /// Creates the state of a host's node.
    ///
    /// - Parameter chance: a random seed, so that the hosts of a large domain choose different neighbours.
    package init(chance: UInt64 = 0) { few = NeighbourSelection(chance: chance) }

    package init(guest name: String) {
        self.init()
        guest = GuestHostSelector(name: name)
    }

    /// The time at which `handleTimers` should next be called.
    package var nextDeadline: MonotonicTime? { mutating get { timers.next } }

    package func isDialTarget(_ address: String) -> Bool { candidates[address]?.sources.isEmpty == false }

    /// Closes all connections to the host at the other end of `link`, and temporarily stops choosing that host to connect to.
    package mutating func disconnectAndExcludeHost(
        ofConnection link: Link, because reason: String, at now: MonotonicTime
    ) -> [Effect] {
        guard let host = links[link]?.host else { return [] }
        // A container that joined without being a host uses a shorter exclusion. Such a container excludes a host because the
        // host is full, and the host may soon have room again.
        few.temporarilyExclude(
            host, for: guest == nil ? Limits.overlayRefusalDuration : Limits.hostFailureDuration, at: now)
        let links = links.filter { $0.value.host == host }.keys.sorted { $0.number < $1.number }
        return links.map { .part($0, because: reason) }
    }

    /// Returns whether the host is temporarily excluded from being a neighbour.
    package func isHostExcluded(_ host: String, at now: MonotonicTime) -> Bool {
        few.isExcluded(host, at: now)
    }

    /// Reconnects after this container, which joined without being a host, has received a certificate under a different root key
    /// or token. The host at the other end learns of the new certificate only from a new handshake.
    package mutating func reconnectWithNewGuestCertificate(at now: MonotonicTime) -> [Effect] {
        guest?.resumeDialling()
        let parting: [Effect] = links.keys.sorted { $0.number < $1.number }.map {
            .part($0, because: "this guest has a new certificate")
        }
        return parting + updateDialTargets(at: now)
    }

    // MARK: Sources of addresses to dial

    package mutating func applyConfiguration(_ configuration: NodeConfiguration, at now: MonotonicTime)
        -> [Effect]
    {
        seeksHosts = configuration.isDiscoveryEnabled(.hosts)
        announcesOnLAN = configuration.isDiscoveryEnabled(.lan)
        seeds = configuration.otherSeeds
        return updateDialTargets(at: now)
    }

    /// Replaces the list of the domain's known hosts, and updates the addresses to dial.
    package mutating func updateKnownHosts(_ hosts: [KnownHost], at now: MonotonicTime) -> [Effect] {
        self.hosts = hosts.filter { !$0.isOwn }
        ownName = hosts.first(where: \.isOwn)?.name ?? ""
        return updateDialTargets(at: now)
    }

    /// Records this host's current IP addresses and the endpoints at which its node can be reached.
    package mutating func updateOwnAddresses(
        _ addresses: Set<IPAddress>, endpoints: [Endpoint], at now: MonotonicTime
    ) -> [Effect] {
        if endpoints != ownEndpoints { lanDiscoveryPause = Limits.lanDiscoveryPause }
        ownEndpoints = endpoints
        // Close connections from a local address that this host has lost, because they are dead and would be slow to time out.
        let lost = links.filter { link in
            link.value.own.map { !$0.isLoopbackOrLinkLocal && !addresses.contains($0) } ?? false
        }
        return lost.sorted { $0.key.number < $1.key.number }.map { link in
            .part(link.key, because: "this host no longer has the address \(link.value.own!)")
        } + updateDialTargets(at: now)
    }

    /// Replaces the addresses to dial that were discovered on the internet. They are untrusted, because anybody may publish
    /// addresses there.
    package mutating func setDiscoveredAddresses(_ addresses: [String], at now: MonotonicTime) -> [Effect] {
        let own = Set(ownEndpoints.map { "\($0)" })
        return setDialCandidates(addresses.filter { !own.contains($0) }.map { ($0, now) }, from: .internet)
    }

    /// Whether this node lacks a wanted connection to a known host, or has neither known hosts nor connections.
    package var isMissingHosts: Bool { !missing.isEmpty || hosts.isEmpty && links.isEmpty }

    private mutating func updateDialTargets(at now: MonotonicTime) -> [Effect] {
        var linked: [String: [String]] = [:]
        for link in links.values {
            if let host = link.host { linked[host, default: []] += [link.address].compactMap { $0 } }
        }
        if guest != nil { return updateAddressesToDialAsGuest(connectedAddresses: linked, at: now) }
        // Don't count connections to configured seed addresses when choosing which hosts to stay connected to. Every host dials
        // its inviter as a seed, so in a large domain the inviter would otherwise keep all those connections.
        let chosen = few.chooseHostsToConnectTo(
            from: hosts, connected: linked.mapValues { !$0.allSatisfy(seeds.contains) }, ownName: ownName,
            at: now)
        if let due = few.nextDeadline { timers.set(.review, at: max(due, now + .milliseconds(100))) }
        var addresses: [(String, MonotonicTime)] = []
        for host in hosts
        where seeksHosts && chosen?.contains(host.name) != false && !few.isExcluded(host.name, at: now) {
            // Dial the host's endpoints, except loopback and this host's own. A host that is already connected keeps its current
            // address.
            let endpoints = host.endpoints.filter { !ownEndpoints.contains($0) && !$0.address.isLoopback }
            // If two hosts dial each other, the one with the lower name goes first, because one connection is enough.
            let turn: UInt64 = ownName < host.name ? 0 : 1
            for (index, address) in (linked[host.name] ?? endpoints.map { "\($0)" }).enumerated() {
                addresses.append((address, now + Limits.nextPlaceDelay * (UInt64(index) + turn)))
            }
        }
        scheduleLANAnnouncement(
            forMissingHosts: (chosen ?? Set(hosts.map(\.name))).subtracting(linked.keys), at: now)
        // Update the known hosts' addresses before the configured seed addresses. An address that stops being a seed then keeps
        // its connection, if the address also belongs to a known host.
        let effects = setDialCandidates(Array(addresses.prefix(Limits.neighboursMaximum / 2)), from: .hosts)
        updateWhetherToDialSeeds(isLargeDomain: chosen != nil)
        return effects + setDialCandidates(needsNoSeeds ? [] : seeds.map { ($0, now) }, from: .configuration)
    }

    private mutating func updateAddressesToDialAsGuest(
        connectedAddresses linked: [String: [String]], at now: MonotonicTime
    )
        -> [Effect]
    {
        let usable: [KnownHost] = hosts.filter { !few.isExcluded($0.name, at: now) }
        let addresses: [String] =
            guest?.addressesToDial(hosts: usable, seeds: seeds, connectedAddresses: linked, at: now) ?? []
        if let due = guest?.nextReselectionTime(after: now) { timers.set(.review, at: due) }
        return setDialCandidates(
            addresses.enumerated().map { ($1, now + Limits.nextPlaceDelay * UInt64($0)) }, from: .hosts)
    }

    private mutating func updateWhetherToDialSeeds(isLargeDomain isLarge: Bool) {
        let others = Set(
            links.values.filter { link in link.address.map { !seeds.contains($0) } ?? true }.map(\.host))
        let least = Limits.overlayLinksMinimum
        needsNoSeeds = isLarge && seeksHosts && others.count >= (needsNoSeeds ? least / 2 : least - 1)
    }

    private mutating func scheduleLANAnnouncement(forMissingHosts names: Set<String>, at now: MonotonicTime) {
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

    /// Replaces the addresses to dial that came from `source`, such as the config. Schedules each address to be dialled at the
    /// time that is paired with it.
    private mutating func setDialCandidates(
        _ addresses: [(String, MonotonicTime)], from source: AddressSource
    )
        -> [Effect]
    {
        var effects: [Effect] = []
        let wanted = Set(addresses.map(\.0))
        for (address, candidate) in candidates.sorted(by: { $0.key < $1.key })
        where candidate.sources.contains(source) && !wanted.contains(address) {
            candidates[address]?.sources.remove(source)
            guard !isDialTarget(address) else { continue }
            if candidate.isBusy {
                effects.append(.drop(address))
            } else {
                candidates[address] = nil
                timers.remove(.dial(address))
            }
        }
        for (address, time) in addresses {
            candidates[address, default: DialCandidate()].sources.insert(source)
            // An address that is already scheduled keeps its dial time.
            if candidates[address]?.isBusy == false, timers[.dial(address)] == nil {
                timers.set(.dial(address), at: time)
            }
        }
        return effects
    }

    // MARK: Connection events

    /// Records a successful handshake with another host's node.
    ///
    /// - Parameter address: the dialled address; nil for an incoming connection.
    package mutating func handleConnectionEstablished(
        _ link: Link, _ host: String?, dialledAddress address: String?, localAddress own: IPAddress?,
        at now: MonotonicTime
    ) -> [Effect] {
        links[link] = ConnectionInfo(host: host, address: address, own: own)
        if let address {
            candidates[address]?.pause = Limits.seedDelayMinimum
            candidates[address]?.met = now
            candidates[address]?.problem = nil
        }
        return updateDialTargets(at: now)
    }

    /// Records that a connection has closed or a dial has failed, and schedules the next attempt.
    ///
    /// - Parameters:
    ///   - link: the closed connection; nil if the dial failed before a TCP connection was opened.
    ///   - chance: a random number for jitter, so that hosts that are disconnected together don't all redial together.
    package mutating func handleConnectionEnded(
        _ link: Link?, dialledAddress address: String?, because reason: String, at now: MonotonicTime,
        jitter chance: UInt64 = 0
    ) -> [Effect] {
        if let link { links[link] = nil }
        guard let address, let candidate = candidates[address], candidate.isBusy else {
            return updateDialTargets(at: now)
        }
        guard isDialTarget(address) else {
            candidates[address] = nil
            return updateDialTargets(at: now)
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
        if link == nil { recordDialFailure(at: address, now) }
        let less = pause.nanoseconds / 1_024 * (chance % 256)
        timers.set(.dial(address), at: now + .init(nanoseconds: pause.nanoseconds - less))
        return (candidate.problem == reason ? [] : [.tell(address, problem: reason)])
            + updateDialTargets(at: now)
    }

    private mutating func recordDialFailure(at address: String, _ now: MonotonicTime) {
        let host = hosts.first { $0.endpoints.contains { "\($0)" == address } }
        // The host has failed only if none of its endpoints is still being dialled or connected, because another endpoint may answer.
        guard let host, host.endpoints.allSatisfy({ candidates["\($0)"]?.isBusy != true }) else { return }
        few.recordDialFailure(host.name, at: now)
    }

    package mutating func handleTimers(at now: MonotonicTime) -> [Effect] {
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
            case .review: effects += updateDialTargets(at: now)
            }
        }
        return effects
    }
}

extension IPAddress {
    /// Whether this is a loopback or link-local address, which stays usable when the host's other addresses change.
    fileprivate var isLoopbackOrLinkLocal: Bool {
        isLoopback || (v4.map { $0 >> 16 == 0xA9FE } ?? (high >> 54 == 0x3FA))
    }
}

extension Limits {
    /// The delay between dialling one endpoint of a host and dialling its next endpoint, on the first attempt.
    static let nextPlaceDelay = MonotonicTime.Duration.milliseconds(300)
    /// The interval between LAN announcements while a host is missing; doubled each time.
    static let lanDiscoveryPause = MonotonicTime.Duration.seconds(2)
    static let lanDiscoveryPauseMaximum = MonotonicTime.Duration.seconds(60)
}
