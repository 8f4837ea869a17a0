import NIOCore
import Primitives
import SidecarProtocol

/// A response that mesh sends in place of the program.
enum LocalResponse {
    case refused(RequestRefusal, caller: String)
    case malformed
    case timeout
    case oversized
    case badResponse
    /// The connection to the program ended before its response did.
    case unavailable

    var outcome: RequestOutcome {
        switch self {
        case .refused(.noRule, _), .refused(.policy, _): .denied
        case .unavailable: .aborted
        case .refused(.ambiguousPath, _), .malformed, .timeout, .oversized: .invalid
        case .badResponse: .serverError
        }
    }

    var content: (status: String, text: String) {
        switch self {
        case .refused(.noRule, let caller):
            ("403 Forbidden", "no rule allows this request from \(caller); see mesh why")
        case .refused(.policy, let caller):
            ("403 Forbidden", "the policy does not allow this request from \(caller); see mesh why")
        case .unavailable: ("503 Service Unavailable", "the connection to the program has ended")
        case .refused(.ambiguousPath, _):
            (
                "400 Bad Request",
                "the path must start with /, and have no . or .. segment, #, %00, invalid escape, or %2F after ;"
            )
        case .malformed:
            (
                "400 Bad Request",
                "the request is malformed or ambiguous; this port accepts HTTP/1 and HTTP/2 without TLS"
            )
        case .timeout:
            (
                "408 Request Timeout",
                "the headers did not arrive within \(Limits.requestHeadTimeout.milliseconds / 1_000) s"
            )
        case .oversized:
            (
                "431 Request Header Fields Too Large",
                "headers and trailers are limited to \(Limits.requestHeadBytesMaximum) bytes and \(Limits.requestFieldsMaximum) fields"
            )
        case .badResponse:
            (
                "502 Bad Gateway",
                "the program's response is not valid in the request's HTTP version; if it uses another protocol, serve the port as tcp"
            )
        }
    }

    func write(to output: inout ByteBuffer, hasBody: Bool, keepsAlive: Bool) {
        let body: String = "mesh: \(content.text)\n"
        output.writeString(
            "HTTP/1.1 \(content.status)\r\nContent-Type: text/plain\r\nContent-Length: \(body.utf8.count)\r\n"
                + "Connection: \(keepsAlive ? "keep-alive" : "close")\r\n\r\n" + (hasBody ? body : ""))
    }
}

extension Limits {
    static let requestHeadTimeout: MonotonicTime.Duration = .seconds(60)
}
