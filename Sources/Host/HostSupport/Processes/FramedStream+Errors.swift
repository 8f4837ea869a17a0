// Converts the failures of a stream to a worker process or another host into user-facing errors.

import Glibc
import Primitives
import SystemIO

extension FramedStream {
    package static func pair() throws -> (FramedStream, FramedStream) {
        guard let ends = Socket.pair(isBlocking: true) else {
            throw CommandError(
                "cannot create a socket: \(errorText(errno))", fix: "raise the open file limit (ulimit -n)")
        }
        return (FramedStream(descriptor: ends.0), FramedStream(descriptor: ends.1))
    }

    package func send(_ body: [UInt8]) throws {
        do { try write(body) } catch { throw FramedStream.commandError(error) }
    }

    package func receive(atMost limit: Int) throws -> [UInt8] {
        do { return try read(atMost: limit) } catch { throw FramedStream.commandError(error) }
    }

    private static func commandError(_ failure: Failure) -> CommandError {
        switch failure {
        case .timedOut: .silence
        case .closed, .truncated: CommandError("the connection was lost", fix: "see mesh hosts")
        case .tooLong(let frame):
            CommandError(
                "message too large: \(frame.byteCount) bytes (limit \(frame.limit))",
                fix: "install the same version of mesh on all hosts")
        }
    }
}

extension CommandError {
    /// The error for another host that doesn't answer.
    package static let silence = CommandError("the host doesn't answer", fix: "see mesh hosts")
}
