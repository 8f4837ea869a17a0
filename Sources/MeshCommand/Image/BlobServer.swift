// `mesh image-server FOLDER`: gives other hosts of the domain what this one has of images, each piece by its hash alone. The
// program of the workload `mesh/images-HOST`.
//
// Theory of operation
//
//   The sidecar has decided who may call; the program sees nothing of mesh's folders but the one that it serves, and can't
//   change that.

import CLinuxShims
import Glibc

enum BlobServer {
    /// How its workload starts it; no verb of the command's own.
    static let verb = "image-server"
    static let port: UInt16 = 5_000

    static func run(_ folder: String) -> Never {
        let listener = listen(on: port)
        guard listener >= 0 else {
            StandardError.write("port \(port) can't be served: \(errorText(errno))\n")
            exit(1)
        }
        HTTPServer(listener: listener).serve { answer($0, folder) }
    }

    /// - Returns: -1 with errno where the port can't be had.
    static func listen(on port: UInt16, address host: in_addr_t = INADDR_ANY) -> Int32 {
        let listener = socket(AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        var on: Int32 = 1
        setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, socklen_t(MemoryLayout<Int32>.size))
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        (address.sin_port, address.sin_addr.s_addr) = (port.bigEndian, host.bigEndian)
        let isOpen = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(listener, $0, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0
                    && Glibc.listen(listener, 64) == 0
            }
        }
        return isOpen ? listener : -1
    }

    /// The one that the kernel has chosen.
    static func port(of listener: Int32) -> UInt16 {
        var (address, size) = (sockaddr_in(), socklen_t(MemoryLayout<sockaddr_in>.size))
        withUnsafeMutableBytes(of: &address) {
            _ = getsockname(listener, $0.baseAddress?.assumingMemoryBound(to: sockaddr.self), &size)
        }
        return UInt16(bigEndian: address.sin_port)
    }

    // MARK: One connection

    static func answer(_ connection: Int32, _ folder: String) {
        var patience = timeval(tv_sec: 30, tv_usec: 0)
        for option in [SO_RCVTIMEO, SO_SNDTIMEO] {
            setsockopt(connection, SOL_SOCKET, option, &patience, socklen_t(MemoryLayout<timeval>.size))
        }
        guard let head = HTTPHead.read(connection, atMost: BlobRequest.bytesMaximum) else { return }
        do throws(BlobRequest.Refusal) {
            let request = try BlobRequest(parsing: head.lines)
            let file = open("\(folder)/\(request.hash)", O_RDONLY | O_CLOEXEC | O_NOFOLLOW)
            var status = stat()
            guard file >= 0, fstat(file, &status) == 0, status.st_mode & S_IFMT == S_IFREG,
                request.start <= UInt64(status.st_size)
            else { throw .unknown }
            send(connection, request, file, Int(status.st_size))
        } catch {
            _ = writeAll(connection, Array("HTTP/1.1 \(error.rawValue)\r\nContent-Length: 0\r\n\r\n".utf8))
        }
    }

    private static func send(_ connection: Int32, _ request: BlobRequest, _ file: Int32, _ size: Int) {
        let start = Int(request.start)
        let status =
            start > 0
            ? "206 Partial Content\r\nContent-Range: bytes \(start)-\(max(start, size - 1))/\(size)"
            : "200 OK"
        let head =
            "HTTP/1.1 \(status)\r\nContent-Type: application/octet-stream\r\nContent-Length: \(size - start)\r\n"
            + "Connection: close\r\n\r\n"
        guard writeAll(connection, Array(head.utf8)), !request.isHead else { return }
        var offset = off_t(start)
        while offset < size {
            let count = sendfile(connection, file, &offset, size - Int(offset))
            guard count > 0 || count < 0 && errno == EINTR else { return }
        }
    }
}

/// The lines of a request or an answer, and what came behind them.
struct HTTPHead {
    let lines: [UInt8]
    let rest: ArraySlice<UInt8>

    /// Nil where it ends before, or grows beyond all measure.
    static func read(_ connection: Int32, atMost limit: Int) -> HTTPHead? {
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 4_096)
        // The second is typed by people.
        let ends = ["\r\n\r\n", "\n\n"].map { Array($0.utf8) }
        while bytes.count <= limit {
            let count = recv(connection, &buffer, buffer.count, 0)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return nil }
            let from = max(0, bytes.count - 3)
            bytes += buffer[..<count]
            for index in from..<bytes.count {
                guard let end = ends.first(where: { bytes[index...].starts(with: $0) }) else { continue }
                return HTTPHead(lines: Array(bytes[..<index]), rest: bytes[(index + end.count)...])
            }
        }
        return nil
    }
}
