// Serves `GET /metrics` to a Prometheus scraper.

import Glibc
import HostSupport
import SystemIO
import Workloads

package struct MetricsServer {
    /// The listening address and port.
    package let address: String
    private let listener: Int32

    /// - Parameter address: `127.0.0.1:9464` or `[::1]:9464`.
    package init(_ address: String) throws(CommandError) {
        let fix = "specify an address and port such as 127.0.0.1:9464"
        let host: String
        let port: UInt16
        do throws(ConfigurationError) {
            (host, port) = try ConfigurationGrammar.parseHostAndPort(address, fix: fix)
        } catch {
            throw CommandError(error.what, fix: error.fix, exitCode: 64)
        }
        guard let found = try? ResolvedAddress.resolveAll(of: host, port: port, isNumeric: true).first else {
            throw CommandError("\"\(host)\" is not a valid IP address", fix: fix, exitCode: 64)
        }
        let socket = Socket.makeListening(at: found, backlog: 16, isBlocking: false) {
            Socket.set(.reuseAddress, on: $0)
        }
        guard let socket else {
            throw CommandError(
                "cannot listen on \(address): \(errorText(errno))", fix: "choose another port or address")
        }
        listener = socket
        self.address = address
    }

    /// Serves requests until the process exits. `metrics` returns the text, or nil if it is unavailable.
    package func serve(_ metrics: () -> String?) -> Never {
        HTTPServer(listener: listener, connectionsMaximum: 16).serveRequests { request, _ in
            MetricsServer.response(to: request, metrics)
        }
    }

    static func response(to request: HTTPRequest, _ metrics: () -> String?) -> HTTPResponse {
        guard request.isReadOnlyMethod else { return .text(.notAllowed, "use GET") }
        guard request.path == ["metrics"] else { return .text(.notFound, "metrics are at /metrics") }
        guard let body = metrics() else { return .text(.unavailable, "cannot list the instances") }
        return HTTPResponse(type: "text/plain; version=0.0.4; charset=utf-8", body: Array(body.utf8))
    }
}
