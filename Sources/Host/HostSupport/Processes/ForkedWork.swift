// Work in a child process that has one result: for work that has a timeout, or that runs with fewer rights.

import Glibc
import SystemIO

package enum ForkedWork {
    /// The child has ended when this returns.
    ///
    /// - Parameter body: runs in the child, and must leave the channel to its parent open.
    /// - Returns: nil where the child has no result, fails, is late, or exceeds the limit.
    package static func result(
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
