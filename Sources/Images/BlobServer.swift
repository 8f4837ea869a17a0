// `mesh image-server FOLDER`: gives other hosts of the domain what this one has of images, each piece by its hash alone. The
// program of the workload `mesh/images-HOST`.
//
// Theory of operation
//
//   The sidecar has decided who may call; the program sees nothing of mesh's folders but the one that it serves, and can't
//   change that.

import CLinuxShims
import Glibc
import HostClient
import HostSupport

package enum BlobServer {
    package static func run(_ folder: String) -> Never {
        let listener = Sockets.listen(on: ImageHost.port)
        guard listener >= 0 else {
            StandardError.write("port \(ImageHost.port) can't be served: \(errorText(errno))\n")
            exit(1)
        }
        HTTPServer(listener: listener).serve { answer($0, folder) }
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
