// `mesh-node rendezvous`: the only mesh process that talks to third-party DHT nodes. It holds no secret keys and knows no names:
// it looks up opaque 20-byte values, and returns addresses.

import Glibc
import Primitives
import Rendezvous
import SystemIO
import Transport

enum RendezvousProgram {
    /// Serves the node's control channel, inherited as descriptor 3, until it closes. The next descriptors are bound UDP sockets,
    /// one per address family.
    static func run() -> Int32 {
        guard socketDomainAndType(of: DHTProcessHandle.channel) == [AF_UNIX, Int32(SOCK_STREAM.rawValue)]
        else {
            NodeProgram.printError("this process is started by mesh-node and cannot be run directly")
            return NodeProgram.failure
        }
        var sockets: [(descriptor: Int32, isIPv4: Bool)] = []
        for descriptor in [DHTProcessHandle.channel + 1, DHTProcessHandle.channel + 2] {
            let kind = socketDomainAndType(of: descriptor)
            guard kind[1] == Int32(SOCK_DGRAM.rawValue) else { continue }
            if kind[0] == AF_INET || kind[0] == AF_INET6 { sockets.append((descriptor, kind[0] == AF_INET)) }
        }
        do { try NodeSubprocess.closeInheritedDescriptors(keeping: 3) } catch {
            NodeProgram.printError("\(error)")
            return NodeProgram.failure
        }
        // Initialize these before the system call filter is installed, because the runtime loads what it needs on first use.
        var numbers = SystemRandomNumberGenerator()
        var loop = DHTEventLoop(sockets, using: &numbers)
        for failure in Confinement.confineDHTProcess() {
            NodeProgram.printError("internet discovery is not fully confined: cannot \(failure)")
        }
        close(STDERR_FILENO)
        loop.run(using: &numbers)
        return 0
    }

    private static func socketDomainAndType(of descriptor: Int32) -> [Int32] {
        [SO_DOMAIN, SO_TYPE].map { Socket.value(.socketLevel($0), of: descriptor) ?? -1 }
    }
}
