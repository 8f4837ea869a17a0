import Identity
import Primitives
import SeededInput
import SidecarProtocol
import Testing
import Transport
import Workloads

@testable import Sidecar

@Suite("Messages of the HTTP process")
struct HTTPMessageTests {
    private static let origin = HTTPOrigin(id: .published(3), grant: 1, source: Endpoint(.loopbackV6, 0))
    private static var counts: RequestCounts {
        var counts = RequestCounts()
        counts.add(.success, latency: .milliseconds(1))
        return counts
    }
    private static let reports: [HTTPReport] = [
        .started(version: 1, process: 7), .failed("why"), .counted(grant: 1, rule: "any", counts),
        .refused(origin, request: "GET /", .noRule), .revoked(.flow(2)), .synced(backlog: .max),
    ]

    @Test("every message arrives as it was sent, and no rules differ from any request")
    func roundTrips() throws {
        let grants = [nil, [], try RequestRule.list(["GET /*"])].map {
            HTTPCommand.grant(1, RequestGrant(caller: "a/b", rules: $0))
        }
        for command in grants + [.connect(Self.origin), .abort(.flow(1)), .sync(measuresBacklog: true)] {
            #expect(try HTTPCommand(command.frame) == command)
        }
        for report in Self.reports { #expect(try HTTPReport(report.frame) == report) }
    }

    @Test("the number of series is limited, and no request is lost beyond the limit")
    func series() {
        var (metrics, text) = (RequestMetrics(), MetricsText())
        for peer in 0..<Limits.metricSeriesMaximum + 5 {
            metrics.add(Self.counts, peer: "a/\(peer)", port: 80, rule: "any")
        }
        metrics.write(to: &text)
        #expect(
            text.text.split(separator: "\n").contains(
                #"mesh_http_requests_total{peer="other",port="80",rule="other",status="2xx"} 5"#))
    }

    @Test("no damage to a report crashes the sidecar")
    func mutations() throws {
        let property: Mutations.Property = (
            "reports",
            { bytes in
                guard let kind = bytes.first,
                    let report = try? HTTPReport(.init(kind, [Array(bytes.dropFirst())]))
                else { return }
                precondition((try? HTTPReport(report.frame)) == report)
                guard case .counted(_, let rule, let counts) = report else { return }
                var (metrics, text) = (RequestMetrics(), MetricsText())
                metrics.add(counts, peer: "a/b", port: 80, rule: rule)
                metrics.write(to: &text)
            }
        )
        try Mutations.check(
            "reports", of: [property], from: Self.reports.map { [$0.frame.kind] + $0.frame.fields[0] })
    }
}
