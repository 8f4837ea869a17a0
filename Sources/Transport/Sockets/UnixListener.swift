import Glibc
import SidecarProtocol
import SystemIO

extension RawSocket {
    /// A unix socket that listens at `path`, without blocking, and that only its owner can connect to; one of that name
    /// from an earlier process is replaced.
    package static func listenUnix(at path: String, backlog: Int32) throws(SystemError) -> Int32 {
        let stage = "listening at \(path)"
        let type = Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue) | Int32(SOCK_NONBLOCK.rawValue)
        let descriptor = socket(AF_UNIX, type, 0)
        guard descriptor >= 0 else { throw SystemError(stage) }
        unlink(path)
        // bind(2) gives the name the mode of the socket itself, so that nobody else can ever connect; the
        // umask would be every thread's.
        guard fchmod(descriptor, 0o600) == 0 else {
            Glibc.close(descriptor)
            throw SystemError(stage)
        }
        var code = SocketPath.bind(descriptor, to: path) == 0 ? 0 : errno
        if code == 0, Glibc.listen(descriptor, backlog) != 0 { code = errno }
        guard code == 0 else {
            Glibc.close(descriptor)
            throw SystemError(stage, code: code)
        }
        return descriptor
    }

    /// Whether it is one of this host's alone.
    static func isUnix(_ socket: Int32) -> Bool {
        var family: Int32 = 0
        var size = socklen_t(MemoryLayout<Int32>.size)
        return getsockopt(socket, SOL_SOCKET, SO_DOMAIN, &family, &size) == 0 && family == AF_UNIX
    }
}
