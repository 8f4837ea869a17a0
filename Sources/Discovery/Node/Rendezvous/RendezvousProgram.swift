// `mesh-node rendezvous`: the only process of mesh that talks to outsiders' nodes of the DHT. It holds no key
// and knows no name: what it looks for are 20 bytes, and what it finds are addresses.

import Glibc
import Primitives
import Rendezvous
import SystemIO
import Transport

enum RendezvousProgram {
    /// Serves the node's channel, which it has left as descriptor 3, until that ends. The descriptors behind it are bound
    /// UDP sockets, one for each family of addresses.
    static func run() -> Int32 {
        guard kind(of: RendezvousProcess.channel) == [AF_UNIX, Int32(SOCK_STREAM.rawValue)] else {
            NodeProgram.printError("this process is started by mesh-node and cannot be run directly")
            return NodeProgram.failure
        }
        var sockets: [(descriptor: Int32, isIPv4: Bool)] = []
        for descriptor in [RendezvousProcess.channel + 1, RendezvousProcess.channel + 2] {
            let kind = kind(of: descriptor)
            guard kind[1] == Int32(SOCK_DGRAM.rawValue) else { continue }
            if kind[0] == AF_INET || kind[0] == AF_INET6 { sockets.append((descriptor, kind[0] == AF_INET)) }
        }
        do { try NodePart.keepOnly(3) } catch {
            NodeProgram.printError("\(error)")
            return NodeProgram.failure
        }
        // Before the filter of system calls applies: the runtime loads what it needs when it is first used.
        var numbers = SystemRandomNumberGenerator()
        var loop = RendezvousLoop(sockets, using: &numbers)
        for failure in Confinement.enterAsRendezvous() {
            NodeProgram.printError("internet discovery is not fully confined: cannot \(failure)")
        }
        close(STDERR_FILENO)
        loop.run(using: &numbers)
        return 0
    }

    private static func kind(of descriptor: Int32) -> [Int32] {
        [SO_DOMAIN, SO_TYPE].map { Socket.value(.general($0), of: descriptor) ?? -1 }
    }
}
