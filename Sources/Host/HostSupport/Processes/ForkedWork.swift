// Runs a closure in a child process and returns its result, for work that needs a timeout or fewer privileges.

import Glibc
import SystemIO

package enum ForkedWork {
    /// Runs `body` in a child process, which has exited when this returns.
    ///
    /// - Parameter body: runs in the child, and must leave the channel to its parent open.
    /// - Returns: nil if the child has no result, fails, times out, or exceeds the size limit.
    package static func runInChildProcess(
        atMost limit: Int = 64 << 20, seconds: Int, _ body: (_ channel: Int32) -> [UInt8]?
    ) -> [UInt8]? {
        guard let (own, theirs) = Socket.pair(isBlocking: true) else { return nil }
        defer { close(own) }
        let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            close(own)
            if let result = body(theirs) { try? FramedStream(descriptor: theirs).write(result) }
            return 0
        }
        close(theirs)
        guard let child else { return nil }
        defer { ChildProcess.killAndReap(child) }
        return try? FramedStream(descriptor: own).read(atMost: limit, milliseconds: seconds * 1_000)
    }
}
