// LAN discovery, by which hosts on the same local network find each other again after their addresses change.

import Logging
import NIOCore
import NodeLogic
import Primitives
import SystemIO
import Transport
import Workloads

extension NeighbourConnections {
    /// Multicasts this host's encrypted announcement on the local network, for hosts that aren't connected to it.
    func announceOnLAN() {
        guard let lanAnnouncement, let key = discoveryKey, let socket = openDiscoverySocket() else { return }
        socket.sendOnAllInterfaces(
            lanAnnouncement.encryptedDatagram(
                key: key, salt: HostCredentialRenewer.randomBytes(LANAnnouncement.saltBytes)))
    }

    /// Returns the LAN discovery socket, opening it on first use, or nil if it can't be opened. If the config disables LAN
    /// discovery, closes the socket and returns nil.
    func openDiscoverySocket() -> LANDiscoverySocket? {
        guard configuration.isDiscoveryEnabled(.lan) else {
            discoverySocket?.close()
            discoverySocket = nil
            return nil
        }
        if discoverySocket == nil {
            do throws(SystemError) {
                discoverySocket = try LANDiscoverySocket(on: eventLoop) { [unowned self] in
                    handleLANDatagram($0)
                }
            } catch {
                if "\(error)" != discoveryProblem { logger.notice("LAN discovery is off: \(error)") }
                discoveryProblem = "\(error)"
            }
        }
        return discoverySocket
    }

    private func handleLANDatagram(_ datagram: [UInt8]) {
        guard lanAnnouncements.tryTakeToken(at: MonotonicTime.current()), let key = discoveryKey,
            let lanAnnouncement = LANAnnouncement(opening: datagram, under: key)
        else { return }
        delegate.handleTopicTableInput(.discovered(lanAnnouncement))
    }
}

extension Limits {
    /// The rate limit on processing LAN announcements, which anyone on the network can send: the burst size, and the rate per second.
    static let lanAnnouncementsBurst = 64
    static let lanAnnouncementsPerSecond: UInt64 = 16
}
