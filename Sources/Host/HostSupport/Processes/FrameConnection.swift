// A Unix socket connection to a local process that exchanges length-prefixed frames.

import Glibc
import SystemIO

package struct FrameConnection: ~Copyable {
    package enum ReadResult: Equatable {
        case frame([UInt8])
        /// The peer has closed the connection.
        case end
        case silence
        case malformed
    }

    package let descriptor: Int32
    private let frameBytesMaximum: Int

    /// Connects to the socket at `path`. Fails if no process is listening there.
    ///
    /// - Parameter name: the expected listener, for error messages.
    package init?(_ path: String, of name: String, frameBytesMaximum: Int) throws(CommandError) {
        guard let socket = Socket.makeConnected(to: path, isBlocking: true) else {
            let code = errno
            if [ENOENT, ECONNREFUSED, ENOTDIR].contains(code) { return nil }
            throw CommandError(
                "cannot connect to the \(name) at \(path): \(errorText(code))",
                fix: "run this command as the user who runs mesh")
        }
        descriptor = socket
        self.frameBytesMaximum = frameBytesMaximum
    }

    deinit { close(descriptor) }

    /// The process that listens at the other end.
    package var peerProcess: pid_t? {
        Socket.peerCredentials(of: descriptor).flatMap { $0.process > 1 ? $0.process : nil }
    }

    /// Sends a frame. If the peer has disconnected, the next read reports that.
    package func send(_ body: [UInt8]) { try? FramedStream(descriptor: descriptor).write(body) }

    /// Waits until data or end of file arrives, and returns false on timeout. This method reads nothing, whereas `receive` may
    /// consume bytes before it times out.
    package func awaitInput(milliseconds: Int) -> Bool {
        Poll.wait(for: .input(descriptor), milliseconds: milliseconds) == .ready
    }

    /// Waits up to `seconds` for the next frame.
    package func receive(within seconds: Int) -> ReadResult {
        let stream = FramedStream(descriptor: descriptor)
        do { return .frame(try stream.read(atMost: frameBytesMaximum, milliseconds: seconds * 1_000)) } catch
        {
            switch error {
            case .closed: return .end
            case .timedOut: return .silence
            case .truncated, .tooLong: return .malformed
            }
        }
    }
}
