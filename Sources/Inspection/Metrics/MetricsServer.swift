// For a scraper: `GET /metrics`.

import Glibc
import HostSupport
import Workloads

package struct MetricsServer {
    /// As it is listened on.
    package let address: String
    private let listener: Int32

    /// - Parameter address: `127.0.0.1:9464` or `[::1]:9464`.
    package init(_ address: String) throws(Complaint) {
        let fix = "give an address and port such as 127.0.0.1:9464"
        let host: String
        let port: UInt16
        do throws(ConfigurationError) {
            (host, port) = try ConfigurationGrammar.hostAndPort(address, fix: fix)
        } catch {
            throw Complaint(error.what, fix: error.fix, exitCode: 64)
        }
        var hints = addrinfo()
        hints.ai_flags = AI_NUMERICHOST | AI_PASSIVE
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        var list: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(host, String(port), &hints, &list) == 0, let found = list else {
            throw Complaint("\"\(host)\" is not an address", fix: fix, exitCode: 64)
        }
        defer { freeaddrinfo(list) }
        listener = socket(
            found.pointee.ai_family, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        var yes: Int32 = 1
        setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, socklen_t(MemoryLayout<Int32>.size))
        guard bind(listener, found.pointee.ai_addr, found.pointee.ai_addrlen) == 0,
            Glibc.listen(listener, 16) == 0, fcntl(listener, F_SETFL, O_NONBLOCK) == 0
        else {
            throw Complaint(
                "\(address) can't be listened on: \(errorText(errno))", fix: "choose another port or address")
        }
        self.address = address
    }

    /// Answers until the process ends. `metrics` gives the text, or nil where it can't be had.
    package func serve(_ metrics: () -> String?) -> Never {
        HTTPServer(listener: listener, connectionsMaximum: 16).serveRequests { request, _ in
            MetricsServer.response(to: request, metrics)
        }
    }

    static func response(to request: HTTPRequest, _ metrics: () -> String?) -> HTTPResponse {
        guard request.isReading else { return .text(.notAllowed, "use GET") }
        guard request.path == ["metrics"] else { return .text(.notFound, "metrics are at /metrics") }
        guard let body = metrics() else { return .text(.unavailable, "the instances can't be read") }
        return HTTPResponse(type: "text/plain; version=0.0.4; charset=utf-8", body: Array(body.utf8))
    }
}
