// `mesh image-server DIRECTORY`: serves this host's image blobs by hash to other hosts of the domain. This is the program of the
// workload `mesh/images-HOST`.
//
// Theory of operation
//
//   The sidecar has already authorized each client. Of mesh's directories, the program sees only the one that it serves, and
//   can't modify it.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO

package enum BlobServer {
    package static func run(_ directory: String) -> Never {
        guard let (listener, _) = Socket.openTCPListener(onPort: ImageServerWorkload.port) else {
            StandardError.write("cannot listen on port \(ImageServerWorkload.port): \(errorText(errno))\n")
            exit(1)
        }
        HTTPServer(listener: listener).serveConnections { serveConnection($0, directory) }
    }

    // MARK: Serving a connection

    static func serveConnection(_ connection: Int32, _ directory: String) {
        Socket.setTimeouts(milliseconds: 30_000, on: connection)
        let item: CBOR? = SandboxedRequestParser.parseHeadInSandbox(
            from: connection, maximumBytes: BlobRequest.bytesMaximum, timeoutSeconds: 30,
            BlobRequest.parseAndEncodeAsCBOR(_:))
        guard let item, item != .null else { return }
        do throws(BlobRequest.Refusal) {
            let request = try BlobRequest(item: item)
            let file = open("\(directory)/\(request.hash)", O_RDONLY | O_CLOEXEC | O_NOFOLLOW)
            var status = stat()
            guard file >= 0, fstat(file, &status) == 0, status.st_mode & S_IFMT == S_IFREG,
                request.start <= UInt64(status.st_size)
            else { throw .unknown }
            sendBlob(connection, request, file, Int(status.st_size))
        } catch {
            _ = FileBytes.write(
                HTTPMessageHead.encodeResponse(error.rawValue, fields: ["Content-Length: 0"]), to: connection)
        }
    }

    private static func sendBlob(_ connection: Int32, _ request: BlobRequest, _ file: Int32, _ size: Int) {
        let start = Int(request.start)
        let range = start > 0 ? ["Content-Range: bytes \(start)-\(max(start, size - 1))/\(size)"] : []
        let fields = [
            "Content-Type: application/octet-stream", "Content-Length: \(size - start)", "Connection: close",
        ]
        let head = HTTPMessageHead.encodeResponse(
            start > 0 ? "206 Partial Content" : "200 OK", fields: range + fields)
        guard FileBytes.write(head, to: connection), !request.isHead else { return }
        var offset = off_t(start)
        while offset < size {
            let count = sendfile(connection, file, &offset, size - Int(offset))
            guard count > 0 || count < 0 && errno == EINTR else { return }
        }
    }
}
