// Connections of the workload that found no listener, on the `veth` datapath: there the kernel refuses them
// by itself, and says so to nobody but the workload.

import CLinuxShims
import Glibc
import Workloads

/// Hears the kernel's refusals in the network namespace of the thread that makes it. Without packet sockets
/// it hears nothing.
struct RefusalReader {
    let socket: Int32

    init(_ range: MeshRange) { socket = mesh_refused_dials(range.first) }

    var isOpen: Bool { socket >= 0 }

    /// The new refusals, each once. The kernel drops those that come faster than they are read.
    func next() -> [RefusedDial] {
        var dials: [RefusedDial] = []
        var bytes = [UInt8](repeating: 0, count: 128)
        while dials.count < RefusalReader.batch {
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

    private static let batch = 64
}
