// Offers standard input to a program without consuming it unless the program reads.
//
// Theory of operation
//
//   `while read line; do mesh exec …; done` must not lose its lines. So the first bytes are only peeked at, and copied into the
//   program's pipe. They are consumed, and the rest is forwarded, once the program has read from that pipe.
//
//   The descriptor itself isn't passed on, because a workload could reopen it for writing.

import CLinuxShims
import Glibc
import HostSupport
import SystemIO

package final class NonConsumingStdinReader {
    /// The environment variable that is set when `mesh exec` runs through ssh and peeks at its input. The remote `mesh` writes
    /// the variable's value before each `StatusByte` on standard error, so that the local `mesh` can recognize these bytes.
    package static let markerVariable: String = "MESH_INPUT_MARKER"

    /// A report from a remote `mesh` about standard input. The byte is sent on standard error, after the value of `markerVariable`.
    enum StatusByte: UInt8 {
        case supported = 0x73
        case read = 0x72
    }

    /// The maximum number of bytes to peek at, which is the minimum capacity of a pipe.
    private static let bytesMaximum: Int = 4_096

    private let type: mode_t
    private let marker: [UInt8]?
    /// The number of bytes that were peeked at; nil before the first successful `peek`.
    package private(set) var offered: Int?

    /// Fails unless standard input is a file, a pipe or a socket.
    package init?() {
        var status = stat()
        guard fstat(STDIN_FILENO, &status) == 0,
            [S_IFREG, S_IFIFO, S_IFSOCK].contains(status.st_mode & S_IFMT)
        else { return nil }
        type = status.st_mode & S_IFMT
        marker = getenv(NonConsumingStdinReader.markerVariable).map {
            NonConsumingStdinReader.reportMarker(String(cString: $0))
        }
        sendReport(.supported)
    }

    static func reportMarker(_ token: String) -> [UInt8] { [0] + token.utf8 }

    private func sendReport(_ report: StatusByte) {
        if let marker { _ = FileBytes.write(marker + [report.rawValue], to: STDERR_FILENO) }
    }

    /// Returns the first bytes without consuming them: empty at end of file, or nil if none have arrived yet.
    package func peek() -> [UInt8]? {
        var buffer = [UInt8](repeating: 0, count: NonConsumingStdinReader.bytesMaximum)
        var count: Int
        switch type {
        case S_IFREG: count = pread(STDIN_FILENO, &buffer, buffer.count, lseek(STDIN_FILENO, 0, SEEK_CUR))
        case S_IFSOCK: count = recv(STDIN_FILENO, &buffer, buffer.count, Int32(MSG_PEEK | MSG_DONTWAIT))
        default:
            var ends: [Int32] = [-1, -1]
            guard mesh_pipe(&ends) == 0 else { return nil }
            count = mesh_pipe_duplicate(STDIN_FILENO, ends[1], UInt(buffer.count))
            if count > 0 { count = read(ends[0], &buffer, count) }
            let code: Int32 = errno
            for end in ends { close(end) }
            errno = code
        }
        if count < 0, errno == EAGAIN || errno == EINTR { return nil }
        offered = max(0, count)
        return Array(buffer.prefix(max(0, count)))
    }

    /// Consumes the offered bytes. Called once the program has read some of them.
    package func consumePeekedBytes() {
        _ = FileBytes.read(STDIN_FILENO, upTo: offered ?? 0)
        sendReport(.read)
    }

    /// Warns that standard input doesn't reach the program, unless the input is empty.
    package func warnThatHostDropsStandardInput(_ host: String) {
        guard offered != 0, offered != nil || peek()?.isEmpty != true else { return }
        UserNotices.send(
            Table.sanitized(
                "warning: the program gets no standard input, since \(host) runs an earlier release; add -i to pass it"
            )
                + "\n")
    }
}

/// Detects a program's first read from a pipe. The pipe is shrunk to one page until then, so that it becomes writable again only
/// after a read.
package struct FirstPipeReadDetector {
    private let pipe: Int32

    /// - Parameter pipe: the write end of an empty pipe.
    package init(_ pipe: Int32) {
        self.pipe = pipe
        mesh_pipe_resize(pipe, 1)
    }

    /// Returns whether the program has read any of the `written` bytes, and if so restores the pipe's usual capacity.
    package func restorePipeSizeIfProgramHasRead(bytesWritten written: Int) -> Bool {
        guard (0..<written).contains(Int(mesh_pipe_unread(pipe))) else { return false }
        mesh_pipe_resize(pipe, 1 << 16)
        return true
    }
}
