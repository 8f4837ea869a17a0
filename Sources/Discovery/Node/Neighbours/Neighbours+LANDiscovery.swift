// Hosts of one local network find each other again, whatever addresses they have now.

import Logging
import NIOCore
import NodeLogic
import Primitives
import SystemIO
import Transport
import Workloads

extension Neighbours {
    /// Neighbours hear of this host by their connections, and other hosts by this announcement.
    func announceOnLAN() {
        guard let lanAnnouncement, let key = discoveryKey, let socket = openDiscoverySocket() else { return }
        socket.send(
            lanAnnouncement.sealed(under: key, salt: HostCredential.random(LANAnnouncement.saltBytes)))
    }

    /// Opened when it is first needed, and closed where the config no longer wants it.
    func openDiscoverySocket() -> LANDiscoverySocket? {
        guard configuration.discovers(by: .lan) else {
            discoverySocket?.close()
            discoverySocket = nil
            return nil
        }
        if discoverySocket == nil {
            do throws(SystemError) {
                discoverySocket = try LANDiscoverySocket(on: eventLoop) { [unowned self] in heard($0) }
            } catch {
                if "\(error)" != discoveryProblem { logger.notice("LAN discovery is off: \(error)") }
                discoveryProblem = "\(error)"
            }
        }
        return discoverySocket
    }

    private func heard(_ datagram: [UInt8]) {
        guard lanAnnouncements.take(at: MonotonicTime.current()), let key = discoveryKey,
            let lanAnnouncement = LANAnnouncement(opening: datagram, under: key)
        else { return }
        delegate.handleNeighbour(.discovered(lanAnnouncement))
    }
}

extension Limits {
    /// LAN announcements that are read at once, and each second after those: anybody near may send them.
    static let lanAnnouncementsBurst = 64
    static let lanAnnouncementsPerSecond: UInt64 = 16
}
