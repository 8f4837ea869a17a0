// Messages on a blocking stream socket: 4 bytes of length, big-endian, then the bytes.

import CLinuxShims
import Glibc

package struct FrameStream {
    package let descriptor: Int32
    /// Asked after each second without a byte. Three times false in a row ends the wait before the patience does.
    package var isPeerAlive: (() -> Bool)?

    package init(descriptor: Int32, isPeerAlive: (() -> Bool)? = nil) {
        self.descriptor = descriptor
        self.isPeerAlive = isPeerAlive
    }

    package static func pair() throws -> (FrameStream, FrameStream) {
        var ends: [Int32] = [-1, -1]
        guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &ends) == 0 else {
            throw Complaint(
                "no socket can be made: \(errorText(errno))", fix: "raise the limit of descriptors")
        }
        return (FrameStream(descriptor: ends[0]), FrameStream(descriptor: ends[1]))
    }

    /// How long the other side may be silent from now on.
    package func setTimeout(seconds: Int) {
        var patience = timeval(tv_sec: seconds, tv_usec: 0)
        for option in [SO_RCVTIMEO, SO_SNDTIMEO] {
            setsockopt(descriptor, SOL_SOCKET, option, &patience, socklen_t(MemoryLayout<timeval>.size))
        }
    }

    package func send(_ body: [UInt8]) throws {
        let bytes = withUnsafeBytes(of: UInt32(body.count).bigEndian) { Array($0) } + body
        try transfer(bytes.count) { offset in
            bytes.withUnsafeBytes {
                Glibc.send(descriptor, $0.baseAddress! + offset, $0.count - offset, Int32(MSG_NOSIGNAL))
            }
        }
    }

    package func receive(atMost limit: Int) throws -> [UInt8] {
        let count = Int(try bytes(4).withUnsafeBytes { $0.loadUnaligned(as: UInt32.self) }.bigEndian)
        guard count <= limit else {
            throw Complaint(
                "a message has \(count) bytes, and \(limit) is the limit",
                fix: "install the same mesh everywhere")
        }
        return try bytes(count)
    }

    /// So many bytes, without a frame.
    package func bytes(_ count: Int) throws -> [UInt8] {
        try [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            let start = buffer.baseAddress
            try transfer(count) { awaitBytes() ? recv(descriptor, start! + $0, count - $0, 0) : -1 }
            filled = count
        }
    }

    /// False, with EAGAIN, once the peer is gone or the patience is over.
    private func awaitBytes() -> Bool {
        guard let isPeerAlive else { return true }
        var polled = pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0)
        var (seconds, misses) = (0, 0)
        while poll(&polled, 1, 1_000) == 0 {
            var (patience, size) = (timeval(), socklen_t(MemoryLayout<timeval>.size))
            getsockopt(descriptor, SOL_SOCKET, SO_RCVTIMEO, &patience, &size)
            (seconds, misses) = (seconds + 1, isPeerAlive() ? 0 : misses + 1)
            guard misses < 3, seconds < patience.tv_sec else {
                errno = EAGAIN
                return false
            }
        }
        return true
    }

    private func transfer(_ count: Int, _ step: (_ offset: Int) -> Int) throws {
        var offset = 0
        while offset < count {
            let more = step(offset)
            if more < 0, errno == EINTR { continue }
            guard more > 0 else {
                let isSilent = more < 0 && errno == EAGAIN
                throw Complaint(
                    isSilent ? "it doesn't answer" : "the connection broke off", fix: "see mesh hosts")
            }
            offset += more
        }
    }
}
