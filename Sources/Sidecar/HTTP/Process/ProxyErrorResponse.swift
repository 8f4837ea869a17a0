import NIOCore
import Primitives
import SidecarProtocol

/// A response that mesh sends in place of the program.
enum ProxyErrorResponse {
    case refused(RequestRefusalReason, caller: String)
    /// The request is malformed. The reason is a fixed message, which is sent to the client and recorded.
    case malformed(String)
    case timeout
    case oversized
    case badResponse(String)
    /// The request has waited too long for the program.
    case expired(String)
    /// The connection to the program ended before its response did.
    case unavailable

    var outcome: RequestOutcome {
        switch self {
        case .unavailable, .expired: .aborted
        case .refused(.ambiguousPath, _), .malformed, .timeout, .oversized: .invalid
        case .refused: .denied
        case .badResponse: .serverError
        }
    }

    var content: (status: String, text: String) {
        switch self {
        case .refused(.noRule, let caller), .refused(.noOutsideRule, let caller),
            .refused(.failure, let caller):
            ("403 Forbidden", "no rule allows this request from \(caller); see mesh why")
        case .refused(.policy, let caller):
            ("403 Forbidden", "the policy does not allow this request from \(caller); see mesh why")
        case .unavailable: ("503 Service Unavailable", "the connection to the program has ended")
        case .refused(.ambiguousPath, _):
            (
                "400 Bad Request",
                "the path must start with /, and have no . or .. segment, #, %00, invalid escape, or %2F after ;"
            )
        case .expired(let reason): ("503 Service Unavailable", reason)
        case .malformed(let reason): ("400 Bad Request", "invalid request: \(reason)")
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
        case .badResponse(let reason): ("502 Bad Gateway", "invalid response from the program: \(reason)")
        }
    }

    /// The failure to log for this response. Nil if the access rules refused the request, because such refusals are logged
    /// separately. Also nil if the program has disconnected.
    var failure: RequestRefusalReason? {
        switch self {
        case .refused, .unavailable: nil
        case .malformed, .timeout, .oversized, .badResponse, .expired: .failure(content.text)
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
