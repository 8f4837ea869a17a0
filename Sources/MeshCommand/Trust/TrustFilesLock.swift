import Glibc
import HostSupport
import Workloads

/// A file lock that keeps this host's certificate authority from reading the domain's trust files while they are being changed.
enum TrustFilesLock {
    static func withLock<T>(_ paths: MeshPaths, _ body: () throws(CommandError) -> T) throws(CommandError)
        -> T
    {
        let path = paths.trustLockFile
        let lock = open(path, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard lock >= 0 else {
            throw CommandError("cannot open \(path): \(errorText(errno))", fix: "check the directory")
        }
        defer { close(lock) }
        while flock(lock, LOCK_EX) != 0 {
            guard errno == EINTR else {
                throw CommandError("cannot lock \(path): \(errorText(errno))", fix: "check the directory")
            }
        }
        return try body()
    }
}
