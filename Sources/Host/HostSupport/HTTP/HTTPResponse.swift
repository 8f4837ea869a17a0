// An HTTP/1.1 response, sent whole or as a stream. The connection is closed afterwards.

import Glibc
import Primitives
import SystemIO

package struct HTTPResponse: Equatable {
    package enum Status: String {
        case ok = "200 OK"
        case seeOther = "303 See Other"
        case badRequest = "400 Bad Request"
        case forbidden = "403 Forbidden"
        case notFound = "404 Not Found"
        case notAllowed = "405 Method Not Allowed"
        case unavailable = "503 Service Unavailable"
    }

    var status: HTTPResponse.Status
    package var type: String
    package var body: [UInt8]
    /// Additional header lines, as `Name: value`.
    package var headers: [String]

    package init(
        status: HTTPResponse.Status = Status.ok, type: String, body: [UInt8] = [], headers: [String] = []
    ) {
        self.status = status
        self.type = type
        self.body = body
        self.headers = headers
    }

    /// A response with one line of plain text.
    package static func text(_ status: Status, _ line: String) -> HTTPResponse {
        HTTPResponse(status: status, type: "text/plain; charset=utf-8", body: Array("\(line)\n".utf8))
    }

    package static func json(_ value: JSON, _ status: Status = .ok) -> HTTPResponse {
        HTTPResponse(status: status, type: "application/json", body: Array("\(value)\n".utf8))
    }

    func encodedHead(isStream: Bool) -> [UInt8] {
        let length = isStream ? "Transfer-Encoding: chunked" : "Content-Length: \(body.count)"
        let fields = ["Content-Type: \(type)", length, "Connection: close"] + headers
        return HTTPMessageHead.encodeResponse(status.rawValue, fields: fields)
    }
}

/// The chunked body of a response whose length isn't known in advance.
package struct ChunkedResponseWriter {
    let connection: Int32

    /// Sends the response head. Fails if the client has disconnected.
    package init?(_ response: HTTPResponse, to connection: Int32) {
        guard FileBytes.write(response.encodedHead(isStream: true), to: connection) else { return nil }
        self.connection = connection
    }

    /// Sends a chunk. Returns false if the client has disconnected.
    package func send(_ bytes: [UInt8]) -> Bool {
        bytes.isEmpty
            || FileBytes.write(
                Array("\(String(bytes.count, radix: 16))\r\n".utf8) + bytes + "\r\n".utf8, to: connection)
    }

    package func end() { _ = FileBytes.write(Array("0\r\n\r\n".utf8), to: connection) }

    /// Sleeps for `milliseconds`, and returns false as soon as the client disconnects.
    package func sleepWhileConnected(milliseconds: Int) -> Bool {
        Poll.wait(for: Poll.Source(connection, events: 0), milliseconds: milliseconds) != .ready
    }
}
