// The socket at which the launcher takes orders for further programs, from the workload's own user or root only.

import Glibc
import SystemIO
import Workloads

struct OrderSocket {
    let listener: Int32

    /// - Parameter directory: the instance's own, which a mask hides from the workload.
    init(in directory: String) throws(LaunchFailure) {
        listener = try UnixAddress.listen(at: directory + "/" + MeshPaths.ordersSocketName, .packets)
    }

    /// The next authorized connection; nil if there is none.
    func accept() -> Int32? {
        while let (connection, _) = Socket.accept(from: listener) {
            if Socket.peerIsOwnUserOrRoot(connection) { return connection }
            close(connection)
        }
        return nil
    }
}

extension UnixAddress {
    /// A listener that doesn't block.
    static func listen(at path: String, _ kind: Socket.Kind) throws(LaunchFailure) -> Int32 {
        try checked(
            Socket.listening(at: path, kind, backlog: 256, isBlocking: false) ?? -1,
            "cannot listen on \(path)"
        )
    }
}
