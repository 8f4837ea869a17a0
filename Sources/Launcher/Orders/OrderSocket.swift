// Where the launcher takes orders for further programs: whoever isn't the workload's own user or root is not heard.

import CLinuxShims
import Glibc
import SidecarProtocol
import SystemIO

struct OrderSocket {
    let listener: Int32

    /// - Parameter folder: the instance's own, which a mask hides from the workload.
    init(in folder: String) throws(LaunchFailure) {
        listener = try UnixAddress.listen(at: folder + "/" + MeshPaths.ordersSocketName, type: SOCK_SEQPACKET)
    }

    /// The next one who may ask; nil where there is none.
    func accept() -> Int32? {
        var address = sockaddr_un()
        var size = UInt32(MemoryLayout<sockaddr_un>.size)
        while true {
            let connection = mesh_accept_peer(listener, &address, &size)
            guard connection >= 0 else { return nil }
            var process: pid_t = 0
            var user: uid_t = 0
            if mesh_peer_credentials(connection, &process, &user) == 0, user == geteuid() || user == 0 {
                return connection
            }
            close(connection)
        }
    }
}

extension UnixAddress {
    /// A listener that doesn't block.
    static func listen(at path: String, type: __socket_type) throws(LaunchFailure) -> Int32 {
        let flags = Int32(SOCK_CLOEXEC.rawValue) | Int32(SOCK_NONBLOCK.rawValue)
        let listener = try checked(socket(AF_UNIX, Int32(type.rawValue) | flags, 0), "can't make a socket")
        try checked(SocketPath.bind(listener, to: path), "can't listen on \(path)")
        try checked(Glibc.listen(listener, 256), "can't listen on \(path)")
        return listener
    }
}
