// What runs in place of a service that mesh's own state answers: connections to 6379 are passed on to `state.mesh`.
// With arguments (`web.shop.mesh:9090`) it does the same for each of these ports, in place of a Kubernetes Service.

import CLinuxShims
import Glibc
import HostSupport

package enum StateRelay {
    /// - Parameter targets: `NAME:PORT`.
    package static func run(_ targets: [String]) -> Never {
        var ends: [Int32] = [-1, -1]
        let type = Int32(SOCK_SEQPACKET.rawValue | SOCK_CLOEXEC.rawValue)
        let hasChannel = socketpair(AF_UNIX, type, 0, &ends) == 0
        for target in targets.isEmpty ? ["state.mesh:6379"] : targets {
            guard hasChannel, let port = target.split(separator: ":").last.flatMap({ UInt16($0) }),
                let listener = listener(port)
            else {
                StandardError.write("the port of \(target) can't be served: \(errorText(errno))\n")
                exit(1)
            }
            mesh_send(ends[1], Array(target.utf8), target.utf8.count, [listener], 1)
            close(listener)
        }
        var limit = rlimit()
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
        let most = max(1, Int(clamping: limit.rlim_cur / 2) - RelayLoop.otherDescriptors)
        // The other end stays open, so that it goes on until it is asked to end.
        RelayLoop(channel: ends[0], connectionsMaximum: most).run()
        exit(0)
    }

    /// On all addresses, IPv6's too.
    private static func listener(_ port: UInt16) -> Int32? {
        for family in [AF_INET6, AF_INET] {
            let descriptor = socket(
                family, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue), 0)
            guard descriptor >= 0 else { continue }
            var on: Int32 = 1
            setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &on, socklen_t(MemoryLayout<Int32>.size))
            var address = sockaddr_in6()
            address.sin6_family = sa_family_t(family)
            // Both families have their port at the same place, and zero for any address.
            address.sin6_port = port.bigEndian
            let length = family == AF_INET6 ? MemoryLayout<sockaddr_in6>.size : MemoryLayout<sockaddr_in>.size
            let isOpen = withUnsafePointer(to: &address) {
                $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                    bind(descriptor, $0, socklen_t(length)) == 0 && listen(descriptor, 1_024) == 0
                }
            }
            if isOpen { return descriptor }
            close(descriptor)
        }
        return nil
    }
}
