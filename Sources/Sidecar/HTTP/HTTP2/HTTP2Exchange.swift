import NIOCore
import NIOHPACK
import NIOHTTP2
import Primitives
import SidecarProtocol
import Workloads

/// An HTTP/2 request and its response.
final class HTTP2Exchange {
    /// A copy of the request, retained while it may still be retried.
    struct RetryBuffer {
        let headers: HPACKHeaders
        let isBodiless: Bool
        var body = ByteBuffer()
        var ending: HTTP2Stream.EndOfStream?
    }

    /// The stream from the client. The matching stream to the server is on `upstream`.
    let stream: HTTP2Stream
    let startedAt: MonotonicTime
    private(set) var method: String = ""
    private(set) var target: [UInt8] = []
    private(set) var isGRPC: Bool = false
    private var isOriginValid: Bool = true
    var upstream: UpstreamConnection?
    var ticket: RequestBalancer.PendingRequest?
    var replay: RetryBuffer?
    var moveCount: Int = 0
    /// The rule name that labels this request's metrics, or nil once the request has been counted or is excluded from the metrics.
    var rule: String? = RequestDecision.noRule
    /// The outcome and latency of the final response, or nil until it starts.
    var response: (outcome: RequestOutcome, latency: MonotonicTime.Duration)?
    var isResponseComplete: Bool = false

    init(_ stream: HTTP2Stream, _ headers: HPACKHeaders, at now: MonotonicTime) {
        self.stream = stream
        startedAt = now
        for (name, value, _) in headers {
            switch name {
            case ":method": method = value
            // SwiftNIO replaces bytes that aren't UTF-8, so such a path can't be forwarded unchanged.
            case ":path" where !value.unicodeScalars.contains("\u{FFFD}"): target = Array(value.utf8)
            // Reject `/`, `\`, `?` and `#`. A server may join the scheme, authority and path into a URL, and these characters
            // would then change the path.
            case ":scheme", ":authority", "host":
                isOriginValid = isOriginValid && !value.utf8.contains(where: "/\\?#".utf8.contains)
            case "content-type":
                isGRPC =
                    value.utf8.starts(with: "application/grpc".utf8)
                    && !value.utf8.starts(with: "application/grpc-".utf8)
            default: break
            }
        }
    }

    /// Why the request's method, path, scheme or authority can't be forwarded; nil if they all can.
    var rejectionReason: String? {
        guard isOriginValid else { return "its scheme or authority has one of / \\ ? #" }
        guard RequestMethod.isValid(method) else {
            return "its method is CONNECT, or isn't a word in capital letters"
        }
        let isPlain: Bool =
            target.allSatisfy { $0 > 0x20 && $0 != 0x7F }
            && (target.first == UInt8(ascii: "/") || target == [UInt8(ascii: "*")])
        return isPlain
            ? nil : "its path doesn't start with /, isn't UTF-8, or has a space or a control character"
    }

    /// Whether the request may be sent again although a program may have processed it.
    var isRetryable: Bool { replay?.isBodiless == true && (method == "GET" || method == "HEAD") }
}

extension HPACKHeaders {
    /// Returns the headers to forward to the program, with `mesh-caller` inserted after the pseudo-headers. Pass nil for trailers.
    func forwardedHeaders(callerIdentity caller: String?) -> HPACKHeaders {
        var (fields, caller): (HPACKHeaders, String?) = (HPACKHeaders(), caller)
        fields.reserveCapacity(count + 1)
        for (var name, value, indexing) in self where name.withUTF8(HTTPHeaderKind.init) != .removed {
            if name.utf8.first != UInt8(ascii: ":"), let caller = caller.take() {
                fields.add(name: "mesh-caller", value: caller)
            }
            fields.add(name: name, value: value, indexing: indexing)
        }
        if let caller { fields.add(name: "mesh-caller", value: caller) }
        return fields
    }

    /// Whether a value contains U+FFFD, with which SwiftNIO irreversibly replaces bytes that aren't valid UTF-8.
    var hasReplacedBytes: Bool {
        contains { field in
            var value: String = field.value
            return value.withUTF8 { $0.contains(0xEF) } && value.unicodeScalars.contains("\u{FFFD}")
        }
    }

    static let replacedBytesProblem: String =
        "a header's value isn't UTF-8, which mesh can't forward over HTTP/2"

    /// The outcome that corresponds to the `grpc-status` field, or nil if there is none.
    var grpcOutcome: RequestOutcome? {
        // UNKNOWN, DEADLINE_EXCEEDED, INTERNAL, UNAVAILABLE and DATA_LOSS count as server errors.
        first(name: "grpc-status").map {
            $0 == "0" ? .success : ["2", "4", "13", "14", "15"].contains($0) ? .serverError : .clientError
        }
    }
}

extension ProxyErrorResponse {
    var grpcTrailers: HPACKHeaders {
        let status: String =
            switch self {
            case .oversized: "8"
            case .refused(.ambiguousPath, _), .malformed, .timeout: "13"
            case .refused: "7"
            case .badResponse, .unavailable, .expired: "14"
            }
        return [
            "grpc-status": status,
            "grpc-message": "mesh: " + content.text.flatMap { $0 == "%" ? "%25" : "\($0)" },
        ]
    }

    /// The error code with which to reset a stream whose response has already started. gRPC maps INADEQUATE_SECURITY to
    /// PERMISSION_DENIED.
    var resetCode: HTTP2ErrorCode { if case .refused = self { .inadequateSecurity } else { .internalError } }
}
