import Testing

@testable import HostSupport
@testable import Inspection

@Suite struct MetricsServerTests {
    private func response(to line: String, _ metrics: String?) throws -> HTTPResponse {
        MetricsServer.response(to: try #require(HTTPRequest(parsing: Array(line.utf8)))) { metrics }
    }

    @Test(
        "requests are answered by what they ask for",
        arguments: [
            ("GET /metrics HTTP/1.1\r\nHost: x", "200 OK", "a 1\n"),
            ("GET /metrics?x=y HTTP/1.0", "200 OK", "a 1\n"), ("HEAD /metrics HTTP/1.1", "200 OK", "a 1\n"),
            ("GET / HTTP/1.1", "404 Not Found", "metrics are at /metrics\n"),
            ("POST /metrics HTTP/1.1", "405 Method Not Allowed", "use GET\n"),
        ])
    func responses(request: String, status: String, body: String) throws {
        let response = try response(to: request, "a 1\n")
        #expect(response.status.rawValue == status && response.body == Array(body.utf8))
    }

    @Test("metrics that can't be had are a 503")
    func others() throws { #expect(try response(to: "GET /metrics HTTP/1.1", nil).status == .unavailable) }

    @Test(
        "an address that can't be listened on is an error with the fix",
        arguments: [
            "9464", "localhost:9464", "127.0.0.1:0", "127.0.0.1:99999", "203.0.113.1:9464",
        ])
    func addresses(address: String) {
        #expect(throws: CommandError.self) { try MetricsServer(address) }
    }
}
