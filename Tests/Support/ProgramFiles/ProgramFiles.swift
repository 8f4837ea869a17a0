import Foundation

package enum ProgramFiles {
    /// Glibc's module lacks F_SETLEASE.
    private static let setLease: Int32 = 1024

    /// Copies what `source` leads to, so that it can be executed at once.
    package static func copy(_ source: String, to path: String) throws {
        let original: String = URL(filePath: source).resolvingSymlinksInPath().path
        try FileManager.default.copyItem(atPath: original, toPath: path)
        awaitExecutable(path)
    }

    /// Waits until a file that this process has just written can be executed. A child that another test has forked meanwhile
    /// has it open for writing until its own exec, and the kernel refuses a read lease for just as long.
    package static func awaitExecutable(_ path: String) {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return }
        defer { close(file) }
        for _ in 0..<10_000 {
            guard fcntl(file, setLease, F_RDLCK) < 0, errno == EAGAIN else { break }
            usleep(1_000)
        }
        // Such a child may hold this descriptor, too, so closing it wouldn't end the lease.
        _ = fcntl(file, setLease, F_UNLCK)
    }
}
