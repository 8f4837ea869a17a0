// Connections of the workload that found no listener, on the `veth` datapath: there the kernel refuses them
// by itself, and says so to nobody but the workload.

import CLinuxShims
import Glibc
import Workloads

enum RefusalReader {
    private static let batch: Int = 64
    /// More packets than the socket's buffer holds. The limit keeps a flood of refusals from blocking the thread.
    private static let readsMaximum: Int = 1_024

    /// Returns a socket that gets the refusals in the calling thread's network namespace, or -1 without packet sockets.
    static func open(_ range: MeshRange) -> Int32 { mesh_refused_dials(range.first) }

    /// The new refusals, each once. The kernel drops those that come faster than they are read.
    static func next(_ socket: Int32) -> [RefusedDial] {
        var dials: [RefusedDial] = []
        var bytes = [UInt8](repeating: 0, count: 128)
        for _ in 0..<readsMaximum where dials.count < batch {
            let count = read(socket, &bytes, bytes.count)
            guard count > 0 else { break }
            guard let dial = RefusedDial(packet: Array(bytes.prefix(count))),
                !dials.contains(where: {
                    $0.destination == dial.destination && $0.flowProtocol == dial.flowProtocol
                })
            else { continue }
            dials.append(dial)
        }
        return dials
    }
}
