// Observes the workload's refused connections on the `veth` datapath, where the kernel itself refuses those without a listener
// and notifies only the workload.

import CLinuxShims
import Glibc
import Workloads

enum RefusedConnectionReader {
    private static let batch: Int = 64
    /// The maximum number of reads per call, so that a flood of refusals can't block the thread. The limit is more than the
    /// socket's buffer can hold.
    private static let readsMaximum: Int = 1_024

    /// Returns a packet socket that receives the refusals in the calling thread's network namespace, or -1 if that isn't supported.
    static func openPacketSocket(_ range: VirtualAddressRange) -> Int32 { mesh_refused_dials(range.first) }

    /// Returns the new refusals, without duplicates. The kernel drops any that arrive faster than they are read.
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
