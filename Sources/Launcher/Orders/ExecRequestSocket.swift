// The socket on which the launcher accepts requests to run additional programs, only from the workload's user or root.

import Glibc
import SystemIO
import Workloads

struct ExecRequestSocket {
    let listener: Int32

    /// Listens in `directory`, the instance directory, which is hidden from the workload.
    init(in directory: String) throws(LaunchFailure) {
        listener = try UnixAddress.listen(at: directory + "/" + MeshPaths.ordersSocketName, .packets)
    }

    /// Accepts the next connection from an authorized user, or returns nil if none is pending.
    func accept() -> Int32? {
        while let (connection, _) = Socket.accept(from: listener) {
            if Socket.peerIsOwnUserOrRoot(connection) { return connection }
            close(connection)
        }
        return nil
    }
}

extension UnixAddress {
    /// Returns a non-blocking Unix socket that listens at `path`.
    static func listen(at path: String, _ kind: Socket.Kind) throws(LaunchFailure) -> Int32 {
        try checked(
            Socket.makeListening(at: path, kind, backlog: 256, isBlocking: false) ?? -1,
            "cannot listen on \(path)"
        )
    }
}
