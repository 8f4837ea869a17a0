// Implements `lan: discover`, which relays mDNS and SSDP between the workload and the host's private networks.
//
// Theory of operation
//
//   workload ── packet socket in its namespace ──▶ source rewritten to the host ──▶ the group, on each network
//   workload ◀── raw socket in its namespace ───── original source preserved ◀───── the group, from each network
//
//   Replies to a search go to its source port. So each port from which the workload searches gets a separate host socket, whose
//   replies are forwarded to that port. A search from the LAN reaches the workload from a proxy socket, whose replies are
//   forwarded to the original sender.
//
//   Nothing is relayed between networks. A message that was just relayed isn't relayed back, because the host's sockets receive
//   their own multicasts, and the program may be a reflector.

import CLinuxShims
import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

final class MulticastDiscoveryRelay {
    private struct HostNetwork: Hashable {
        /// The host's address and prefix length in this network.
        var addresses: IPNetwork
        var device: Int32
    }

    private struct GroupMembership: Hashable {
        var network: HostNetwork
        var group: MulticastDiscoveryGroup
    }

    private unowned let driver: SidecarDriver
    private let own: IPAddress
    private let raw: Int32
    private var watch: DiscoverySocket?
    private var members: [GroupMembership: DiscoverySocket] = [:]
    /// The sockets that relay replies to searches, keyed by the source endpoint of the search (the workload's or a LAN peer's).
    private var searches: [Endpoint: DiscoverySocket] = [:]
    /// When recent messages were relayed out (`echoes`) or in (`arrivals`), keyed by message hash, for detecting loops.
    private var echoes: [Int: MonotonicTime] = [:]
    private var arrivals: [Int: MonotonicTime] = [:]
    private var last: (datagram: DiscoveryDatagram, time: MonotonicTime)?
    private var outward = TokenBucket(burst: 200, perSecond: 50)
    private var inward = TokenBucket(burst: 1_000, perSecond: 500)
    private var loggedErrors: Set<String> = []

    private static let searchesMaximum = 64
    private static let searchLife = MonotonicTime.Duration.seconds(10)
    private static let echoDuration = MonotonicTime.Duration.milliseconds(500)
    /// The window in which a repeated datagram is dropped as a duplicate. A program may send the same datagram on each of its
    /// network devices, and the copies arrive within this window.
    private static let twinDuration = MonotonicTime.Duration.milliseconds(10)

    init(_ driver: SidecarDriver, own: IPAddress) throws(SystemError) {
        self.driver = driver
        self.own = own
        raw = try driver.sockets.takePooledSocket(SocketKind(location: .workload, use: .errors))
        Socket.set(.ip(IP_HDRINCL), on: raw)
        watch = try DiscoverySocket(
            try driver.sockets.takePooledSocket(SocketKind(location: .workload, use: .packets)),
            events: driver.socketEvents,
            prepare: { mesh_watch_multicast($0, own.v4 ?? 0) == 0 },
            received: { [unowned self] packet, _ in DiscoveryDatagram(packet: packet).map(relayFromWorkload) }
        )
        refreshMulticastMemberships()
    }

    private var now: MonotonicTime { MonotonicTime.current() }

    // MARK: Relaying from the workload

    private func relayFromWorkload(_ datagram: DiscoveryDatagram) {
        guard let group = MulticastDiscoveryGroup(datagram.destination), driver.core.isEgressAllowed else {
            return
        }
        if let last, last.datagram == datagram, now - last.time < MulticastDiscoveryRelay.twinDuration {
            return
        }
        last = (datagram, now)
        let isSearch = group.expectsUnicastReply(datagram.data, fromPort: datagram.source.port)
        guard isSearch || !isWithinEchoWindow(arrivals[datagram.data.hashValue]),
            outward.tryTakeToken(at: now)
        else {
            return
        }
        let search = isSearch ? hostSocket(forSearchFrom: datagram.source) : nil
        for (membership, member) in members where membership.group == group {
            guard let socket = isSearch ? search : member else { return }
            let data = group.replacingAddress(
                in: group.queryRequestingMulticastAnswers(datagram.data), workloadAddress: own,
                withHostAddress: membership.network.addresses.address)
            echoes[
                MulticastDiscoveryRelay.messageHash(data, Socket.localEndpoint(of: socket.descriptor)?.port)] =
                now
            _ = mesh_send_multicast_by(socket.descriptor, membership.network.device, group == .mdns ? 255 : 2)
            Socket.sendDatagram(data, by: socket.descriptor, to: group.endpoint)
        }
    }

    /// Returns the host socket that relays searches from the workload's endpoint `asker`, creating it if necessary.
    private func hostSocket(forSearchFrom asker: Endpoint) -> DiscoverySocket? {
        findOrCreateSocket(for: asker) { () throws(SystemError) in
            try DiscoverySocket(
                DiscoverySocket.makeUDPSocketInHostNamespace(), events: driver.socketEvents,
                prepare: { Socket.bind($0, to: Endpoint(IPAddress(v4: 0), 0)) == 0 },
                received: { [unowned self] data, sender in
                    guard let sender,
                        members.keys.contains(where: { $0.network.addresses.contains(sender.address) }),
                        driver.core.isEgressAllowed, inward.tryTakeToken(at: now)
                    else { return }
                    deliverToWorkload(DiscoveryDatagram(source: sender, destination: asker, data: data))
                })
        }
    }

    // MARK: Relaying from the LAN

    private func relayFromLAN(_ data: [UInt8], from sender: Endpoint?, as membership: GroupMembership) {
        let group = membership.group
        let addresses = membership.network.addresses
        guard var sender, addresses.contains(sender.address), driver.core.isEgressAllowed else { return }
        let isEcho =
            sender.address == addresses.address
            && isWithinEchoWindow(echoes[MulticastDiscoveryRelay.messageHash(data, sender.port)])
        guard !isEcho, inward.tryTakeToken(at: now) else { return }
        let data = group.queryRequestingMulticastAnswers(data)
        if group.expectsUnicastReply(data, fromPort: sender.port) {
            guard let socket = workloadSideSocket(forLANPeer: sender, membership: membership),
                let local = Socket.localEndpoint(of: socket.descriptor)
            else { return }
            sender = local
        } else {
            arrivals[data.hashValue] = now
        }
        // Deliver on both of the workload's devices, because the program may have joined the multicast group on either.
        let veth: Int32? =
            driver.network?.datapath == .veth
            ? WorkloadNetworkInterface.indexes.last { mesh_send_multicast_by(raw, $0, 255) == 0 } : nil
        for case let device? in [0, veth] {
            _ = mesh_send_multicast_by(raw, device, 255)
            deliverToWorkload(DiscoveryDatagram(source: sender, destination: group.endpoint, data: data))
        }
    }

    /// Returns the proxy socket in the workload's namespace that receives the workload's replies for the LAN peer `asker`.
    private func workloadSideSocket(forLANPeer asker: Endpoint, membership: GroupMembership)
        -> DiscoverySocket?
    {
        findOrCreateSocket(for: asker) { () throws(SystemError) in
            try DiscoverySocket(
                try driver.sockets.takePooledSocket(SocketKind(location: .workload, use: .datagrams)),
                events: driver.socketEvents,
                prepare: {
                    Socket.bind(
                        $0,
                        to: Endpoint(driver.ports.substitutes.assignSubstituteAddress(for: asker.address), 0))
                        == 0
                },
                received: { [unowned self] data, _ in
                    guard let member = members[membership], driver.core.isEgressAllowed,
                        outward.tryTakeToken(at: now)
                    else {
                        return
                    }
                    let answer = membership.group.replacingAddress(
                        in: data, workloadAddress: own, withHostAddress: membership.network.addresses.address)
                    Socket.sendDatagram(answer, by: member.descriptor, to: asker)
                })
        }
    }

    private func deliverToWorkload(_ datagram: DiscoveryDatagram) {
        Socket.sendDatagram(datagram.packet, by: raw, to: Endpoint(datagram.destination.address, 0))
    }

    // MARK: Sockets

    /// Returns the socket for `asker`, creating it with `make` if necessary. At the limit, the least recently used socket is evicted.
    private func findOrCreateSocket(for asker: Endpoint, make: () throws(SystemError) -> DiscoverySocket)
        -> DiscoverySocket?
    {
        if searches[asker] == nil {
            if searches.count >= MulticastDiscoveryRelay.searchesMaximum,
                let oldest = searches.min(by: { $0.value.lastUse < $1.value.lastUse })
            {
                searches.removeValue(forKey: oldest.key)?.close()
            }
            do { searches[asker] = try make() } catch { logOnce("cannot relay a search: \(error)") }
        }
        searches[asker]?.lastUse = now
        return searches[asker]
    }

    /// Updates the multicast memberships to match the host's networks, and drops expired entries. Runs every five seconds.
    private func refreshMulticastMemberships() {
        let wanted = MulticastDiscoveryRelay.privateMulticastNetworks().flatMap { network in
            MulticastDiscoveryGroup.allCases.map { GroupMembership(network: network, group: $0) }
        }
        for membership in members.keys where !wanted.contains(membership) {
            members.removeValue(forKey: membership)?.close()
        }
        for membership in wanted where members[membership] == nil {
            do { members[membership] = try joinMulticastGroup(membership) } catch {
                logOnce(
                    "cannot relay \(membership.group.endpoint) on \(membership.network.addresses): \(error)")
            }
        }
        if wanted.isEmpty { logOnce("this host has no private network that supports multicast") }
        for (asker, socket) in searches where now - socket.lastUse >= MulticastDiscoveryRelay.searchLife {
            searches.removeValue(forKey: asker)?.close()
        }
        (echoes, arrivals) = (
            echoes.filter { isWithinEchoWindow($0.value) }, arrivals.filter { isWithinEchoWindow($0.value) }
        )
        driver.socketEvents.schedule(.seconds(5)) { [weak self] in self?.refreshMulticastMemberships() }
    }

    /// Joins a multicast group on one network. The socket is bound to the group's address, so unicast still reaches the host's
    /// own daemons.
    private func joinMulticastGroup(_ membership: GroupMembership) throws(SystemError) -> DiscoverySocket {
        let group = membership.group.endpoint
        return try DiscoverySocket(
            DiscoverySocket.makeUDPSocketInHostNamespace(), events: driver.socketEvents,
            prepare: {
                Socket.set(.reuseAddress, on: $0)
                return Socket.bind($0, to: group) == 0
                    && mesh_join_group($0, group.address.v4 ?? 0, membership.network.device) == 0
            }, received: { [unowned self] in relayFromLAN($0, from: $1, as: membership) })
    }

    /// Returns a network for each device that has a private IPv4 address and supports multicast.
    private static func privateMulticastNetworks() -> [HostNetwork] {
        var found: [HostNetwork] = []
        for device in (try? System.enumerateDevices()) ?? [] where device.multicastSupported {
            guard let address = device.address.flatMap({ Endpoint($0)?.address }), let number = address.v4,
                EgressAddressClass(IPv4Address(number: number)) == .inward,
                let mask = device.netmask.flatMap({ Endpoint($0)?.address.v4 }),
                !found.contains(where: { $0.device == device.interfaceIndex })
            else { continue }
            found.append(
                HostNetwork(
                    addresses: IPNetwork(address, UInt8(mask.nonzeroBitCount)),
                    device: Int32(device.interfaceIndex)))
        }
        return found
    }

    private static func messageHash(_ data: [UInt8], _ port: UInt16?) -> Int {
        data.hashValue ^ Int(port ?? 0)
    }

    private func isWithinEchoWindow(_ time: MonotonicTime?) -> Bool {
        time.map { now - $0 < MulticastDiscoveryRelay.echoDuration } ?? false
    }

    private func logOnce(_ text: String) {
        if loggedErrors.insert(text).inserted { driver.logger.warning("lan: discover: \(text)") }
    }
}
