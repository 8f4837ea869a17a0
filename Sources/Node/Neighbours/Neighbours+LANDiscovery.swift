// Hosts of one local network find each other again, whatever addresses they have now.

import Logging
import NIOCore
import NodeLogic
import Primitives
import SystemIO
import Transport
import Workloads

extension Neighbours {
    /// Neighbours hear of this host by their connections, and who isn't one by this.
    func greet() {
        guard let greeting, let key = discoveryKey, let socket = greetingSocket() else { return }
        socket.send(greeting.sealed(under: key, salt: HostCredential.random(LANAnnouncement.saltBytes)))
    }

    /// Opened when it is first needed, and closed where the config no longer wants it.
    func greetingSocket() -> LANDiscoverySocket? {
        guard configuration.discovers(by: .lan) else {
            greeter?.close()
            greeter = nil
            return nil
        }
        if greeter == nil {
            do throws(SystemError) {
                greeter = try LANDiscoverySocket(on: eventLoop) { [unowned self] in heard($0) }
            } catch {
                if "\(error)" != greetingProblem { logger.notice("LAN discovery is off: \(error)") }
                greetingProblem = "\(error)"
            }
        }
        return greeter
    }

    private func heard(_ datagram: [UInt8]) {
        guard greetings.take(at: MonotonicTime.current()), let key = discoveryKey,
            let greeting = LANAnnouncement(opening: datagram, under: key)
        else { return }
        delegate.handleNeighbour(.greeted(greeting))
    }
}

extension Limits {
    /// Greetings that are read at once, and each second after those: anybody near may send them.
    static let greetingsBurst = 64
    static let greetingsPerSecond: UInt64 = 16
}
