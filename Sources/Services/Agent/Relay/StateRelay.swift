// A relay program that stands in for a Redis service, by forwarding port 6379 to `state.mesh`. With arguments such as
// `web.shop.mesh:9090`, the program forwards those ports instead, and stands in for a Kubernetes Service.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO

package enum StateRelay {
    /// Listens on the port of each target, and relays its connections.
    ///
    /// - Parameter targets: each as `NAME:PORT`.
    package static func run(forwardingTo targets: [String]) -> Never {
        guard let ends = Socket.pair(.packets, isBlocking: true) else {
            StandardError.write("cannot create a socket: \(errorText(errno))\n")
            exit(1)
        }
        for target in targets.isEmpty ? ["state.mesh:6379"] : targets {
            guard let port = target.split(separator: ":").last.flatMap({ UInt16($0) }),
                let listener = makeListener(onPort: port)
            else {
                StandardError.write("cannot listen on the port of \(target): \(errorText(errno))\n")
                exit(1)
            }
            mesh_send(ends.1, Array(target.utf8), target.utf8.count, [listener], 1)
            close(listener)
        }
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        let most = max(1, Int(clamping: limit.rlim_cur / 2) - RelayLoop.otherDescriptors)
        // The channel's other end stays open, so that the loop runs until the process is terminated.
        RelayLoop(channel: ends.0, connectionsMaximum: most).run()
        exit(0)
    }

    /// Returns a listener on all addresses, including IPv6 if available.
    private static func makeListener(onPort port: UInt16) -> Int32? {
        for address in [IPAddress(high: 0, low: 0), IPAddress(v4: 0)] {
            let listener = Socket.makeListening(
                at: Endpoint(address, port), backlog: 1_024, isBlocking: false
            ) {
                Socket.set(.reuseAddress, on: $0)
            }
            if let listener { return listener }
        }
        return nil
    }
}
