import Testing

@testable import Inspection

@Suite struct RequestSeriesTests {
    private func series(ok: Int, slow: Int) throws -> HTTPRequestStatistics {
        let labels = #"peer="shop/web",port="80",rule="GET /a\"b/*""#
        let metrics = """
            mesh_http_restarts_total 1
            mesh_http_requests_total{\(labels),status="2xx"} \(ok)
            mesh_http_requests_total{\(labels),status="5xx"} \(slow)
            mesh_http_requests_total{\(labels),status="invalid"} 3
            mesh_http_response_seconds_bucket{\(labels),le="1.0"} \(ok)
            mesh_http_response_seconds_bucket{\(labels),le="5.0"} \(ok + slow)
            mesh_http_response_seconds_bucket{\(labels),le="+Inf"} \(ok + slow)
            """
        return try #require(
            HTTPRequestStatistics.parseAll(fromMetrics: metrics)[
                .init(caller: "shop/web", port: 80, rule: "GET /a\"b/*")])
    }

    @Test("counts and quantiles cover the time between two samples")
    func intervals() throws {
        let (first, second) = try (series(ok: 100, slow: 0), series(ok: 100, slow: 10))
        #expect(first.requests == 103 && first.refused == 3 && first.latency(atQuantile: 0.5) == 0.5)
        let change = second.subtracting(first)
        #expect(
            change.requests == 10 && change.errors == 10 && change.refused == 0
                && change.latency(atQuantile: 0.5) == 3)
        #expect(first.subtracting(first).latency(atQuantile: 0.5) == nil)
    }
}
