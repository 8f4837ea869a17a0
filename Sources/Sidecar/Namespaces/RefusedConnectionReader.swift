// Lets the sidecar see which of the workload's connection attempts were refused. If the workload's network uses a veth pair, the
// kernel itself refuses a connection that has no listener, and notifies only the workload.

import CLinuxShims
import Glibc
import Workloads

enum RefusedConnectionReader {
    private static let batch: Int = 64
    /// The maximum number of packets that one `readRefusals` call reads, so that a flood of refused connections can't block the
    /// thread. The socket's buffer normally holds fewer packets than this.
    private static let readsMaximum: Int = 1_024

    /// Returns a packet socket that receives the kernel's rejections of connection attempts in the calling thread's network
    /// namespace. Returns -1 if that isn't supported.
    static func openPacketSocket(_ range: VirtualAddressRange) -> Int32 { mesh_refused_dials(range.first) }

    /// Returns the newly refused connection attempts, without duplicates. The kernel drops rejection packets that arrive faster
    /// than they are read.
    static func readRefusals(_ socket: Int32) -> [RefusedConnection] {
        var dials: [RefusedConnection] = []
        var bytes = [UInt8](repeating: 0, count: 128)
        for _ in 0..<readsMaximum where dials.count < batch {
            let count = read(socket, &bytes, bytes.count)
            guard count > 0 else { break }
            guard let dial = RefusedConnection(packet: Array(bytes.prefix(count))),
                !dials.contains(where: {
                    $0.destination == dial.destination && $0.flowProtocol == dial.flowProtocol
                })
            else { continue }
            dials.append(dial)
        }
        return dials
    }
}
