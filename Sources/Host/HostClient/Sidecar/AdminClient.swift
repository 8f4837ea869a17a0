// Queries admin sockets concurrently, so that a hanging socket doesn't hide the others, and timeouts don't add up.

import Glibc
import HostSupport
import SystemIO

package enum AdminRequestError: Error, Hashable {
    /// No process is listening: the instance has exited, or isn't listening yet.
    case gone
    case unreachable(Int32)
    case silent
    case malformed

    package var description: String {
        switch self {
        case .gone: "has exited"
        case .unreachable(let code): "can't be reached: \(errorText(code))"
        case .silent: "is not responding"
        case .malformed: "sent an invalid HTTP response"
        }
    }
}

package enum AdminClient {
    /// How long to wait for a sidecar's response, in milliseconds.
    @TaskLocal package static var timeout = 2_000

    package static func send(_ socket: String, _ request: AdminHTTPRequest) -> Result<
        SidecarAdminResponse, AdminRequestError
    > {
        send([(socket, request)])[0]
    }

    /// Sends the requests concurrently, and returns the responses in the same order.
    package static func send(
        _ questions: [(socket: String, request: AdminHTTPRequest)], timeout: Int = AdminClient.timeout
    ) -> [Result<SidecarAdminResponse, AdminRequestError>] {
        var calls: [HTTPClient.PendingHTTPRequest] = []
        let indices = questions.map { question -> Result<Int, AdminRequestError> in
            guard let socket = Socket.makeConnected(to: question.socket, isBlocking: false) else {
                let code = errno
                return .failure([ECONNREFUSED, ENOENT, ENOTDIR].contains(code) ? .gone : .unreachable(code))
            }
            calls.append(HTTPClient.PendingHTTPRequest(question.request.encoded, on: socket))
            return .success(calls.count - 1)
        }
        calls = HTTPClient.performConcurrently(calls, milliseconds: timeout) {
            $0.count > SidecarAdminResponse.bytesMaximum
                || SidecarAdminResponse.parse($0, isEndOfStream: false) != .incomplete
        }
        for call in calls { close(call.socket) }
        return indices.map { index in index.flatMap { parseResponse(of: calls[$0]) } }
    }

    private static func parseResponse(of call: HTTPClient.PendingHTTPRequest) -> Result<
        SidecarAdminResponse, AdminRequestError
    > {
        switch SidecarAdminResponse.parse(call.received, isEndOfStream: call.hasEnded) {
        case .complete(let answer): .success(answer)
        case .malformed: .failure(call.received.isEmpty ? .gone : .malformed)
        case .incomplete:
            .failure(call.received.count > SidecarAdminResponse.bytesMaximum ? .malformed : .silent)
        }
    }
}
