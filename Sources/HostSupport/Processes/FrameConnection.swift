// A unix socket that carries frames: 4 bytes of length, big-endian, then the frame's bytes.

import CLinuxShims
import Glibc
import SystemIO

package struct FrameConnection: ~Copyable {
    package enum Reading: Equatable {
        case frame([UInt8])
        /// The other end has closed.
        case end
        case silence
        case malformed
    }

    private let descriptor: Int32
    private let frameBytesMaximum: Int

    /// Nil where nobody listens there.
    ///
    /// - Parameter name: of who should listen, for what is said of it.
    package init?(_ path: String, of name: String, frameBytesMaximum: Int) throws(Complaint) {
        self.frameBytesMaximum = frameBytesMaximum
        descriptor = socket(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { throw FrameConnection.complaint("can't create a socket", errno) }
        guard !connectUnix(descriptor, to: path) else { return }
        // What follows ends this value, and `deinit` closes the socket: a second close could be of another's.
        let code = errno
        guard [ENOENT, ECONNREFUSED, ENOTDIR].contains(code) else {
            throw FrameConnection.complaint("the \(name) at \(path) can't be reached", code)
        }
        return nil
    }

    deinit { close(descriptor) }

    /// The process that listens at the other end.
    package var peer: pid_t? {
        var (process, user): (pid_t, uid_t) = (0, 0)
        return mesh_peer_credentials(descriptor, &process, &user) == 0 && process > 1 ? process : nil
    }

    /// Sends a frame; an other end that has gone meanwhile shows in the reading that follows.
    package func send(_ body: [UInt8]) {
        let length = UInt32(body.count)
        var rest = ([24, 16, 8, 0].map { UInt8(truncatingIfNeeded: length >> $0) } + body)[...]
        while !rest.isEmpty {
            // MSG_NOSIGNAL: an other end that ends must not end this process too.
            let count = rest.withUnsafeBytes {
                Glibc.send(descriptor, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL))
            }
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return }
            rest = rest.dropFirst(count)
        }
    }

    /// Whether a frame or the end has arrived within this time. Unlike a `receive` that times out, this consumes no bytes.
    package func awaitInput(milliseconds: Int) -> Bool {
        Poll.wait(for: .input(descriptor), milliseconds: milliseconds) == .ready
    }

    /// The next frame, within `seconds`.
    package func receive(within seconds: Int) -> Reading {
        let deadline = monotonicMilliseconds() + seconds * 1000
        switch bytes(4, before: deadline) {
        case .frame(let head):
            let length = head.reduce(0) { $0 << 8 | Int($1) }
            guard length <= frameBytesMaximum else { return .malformed }
            let body = bytes(length, before: deadline)
            return body == .end ? .malformed : body
        case let reading: return reading
        }
    }

    private func bytes(_ count: Int, before deadline: Int) -> Reading {
        var out: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: max(1, min(count, 65_536)))
        while out.count < count {
            var entry = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
            let left = deadline - monotonicMilliseconds()
            guard left > 0 else { return .silence }
            guard poll(&entry, 1, Int32(clamping: left)) > 0 else { continue }
            let got = recv(descriptor, &buffer, min(buffer.count, count - out.count), 0)
            if got < 0, errno == EINTR { continue }
            guard got > 0 else { return out.isEmpty ? .end : .malformed }
            out += buffer[..<got]
        }
        return .frame(out)
    }

    private static func complaint(_ what: String, _ code: Int32) -> Complaint {
        Complaint("\(what): \(errorText(code))", fix: "run this as the user whose mesh it is")
    }
}
