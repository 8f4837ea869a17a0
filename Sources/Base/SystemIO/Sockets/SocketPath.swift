// The address of a Unix socket at a path of any length.
//
// A `sockaddr_un` holds 107 bytes. A longer path, such as one in a deep home directory, is reached through a descriptor of its
// directory.

import CLinuxShims
import Glibc

package struct SocketPath {
    /// A path that fits in a `sockaddr_un`, and refers to the socket until `close` is called.
    package let short: String
    private let directory: Int32

    private static let bytesMaximum = 107

    /// Returns nil with errno set if a long path's directory can't be opened, or the socket's own name is too long.
    package init?(_ path: String) {
        guard path.utf8.count > SocketPath.bytesMaximum else {
            short = path
            directory = -1
            return
        }
        let slash = path.utf8.lastIndex(of: UInt8(ascii: "/")) ?? path.startIndex
        let name = String(decoding: path.utf8[slash...], as: UTF8.self)
        guard "/proc/self/fd/\(Int32.max)\(name)".utf8.count <= SocketPath.bytesMaximum else {
            errno = ENAMETOOLONG
            return nil
        }
        directory = open(
            String(decoding: path.utf8[..<slash], as: UTF8.self),
            Int32(MESH_PLACE_ONLY) | O_DIRECTORY | O_CLOEXEC)
        guard directory >= 0 else { return nil }
        short = "/proc/self/fd/\(directory)\(name)"
    }

    /// Closes the directory's descriptor, preserving errno.
    package func close() {
        let code = errno
        if directory >= 0 { Glibc.close(directory) }
        errno = code
    }

    /// Calls `call` with the path's `sockaddr`. Returns -1 with errno set if the path can't be converted.
    static func withAddress(
        _ path: String, _ call: (UnsafePointer<sockaddr>, socklen_t) -> Int32
    ) -> Int32 {
        guard let path = SocketPath(path) else { return -1 }
        defer { path.close() }
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: path.short.utf8) }
        return withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                call($0, socklen_t(MemoryLayout<sockaddr_un>.size))
            }
        }
    }
}
