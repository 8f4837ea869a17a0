import Identity
import NIOCore
import Primitives
import SeededInput
import SidecarProtocol
import Testing
import Transport
import Workloads

@testable import Sidecar

@Suite("Messages of the HTTP process")
struct HTTPMessageTests {
    private static let origin = HTTPConnectionOrigin(
        id: .published(3), grant: 1, source: Endpoint(.loopbackV6, 0))
    private static var counts: RequestCounts {
        var counts = RequestCounts()
        counts.add(.success, latency: .milliseconds(1))
        return counts
    }
    private static let reports: [HTTPProcessToSidecarMessage] = [
        .started(version: 1, process: 7), .failed("why"), .counted(grant: 1, rule: "any", counts),
        .refused(origin, request: "GET /", .noRule, isEnforced: true),
        .refused(origin, request: "GET /", .policy("p"), isEnforced: false),
        .open(2, connection: 1, preferred: LinkID(number: 3)), .released(1), .retried(2),
        .summary(InstanceRequestStatistics(link: LinkID(number: 3)), route: 1), .revoked(.flow(2)),
        .synced(backlog: .max),
    ]

    @Test("every message round-trips, and absent request rules stay distinct from an empty list")
    func roundTrips() throws {
        let rule = try RequestRestriction.Rule(name: "p", requests: RequestRule.parseList(["* /a"]))
        let grants = [nil, [], try RequestRule.parseList(["GET /*"])].map {
            HTTPProcessCommand.grant(
                1,
                HTTPRequestPermissions(
                    caller: "a/b", rules: $0,
                    restrictions: [.init(isEnforced: false, denied: [rule], allowed: rule)]))
        }
        for command in grants + [
            .inspect(Self.origin, caller: 1, program: 3), .route(1, nil), .sync(measuresBacklog: true),
        ] {
            #expect(try HTTPProcessCommand(command.encoded) == command)
        }
        for report in Self.reports { #expect(try HTTPProcessToSidecarMessage(report.encoded) == report) }
    }

    @Test("the number of series is limited, and no request is lost beyond the limit")
    func series() {
        var (metrics, text) = (RequestMetrics(), PrometheusTextWriter())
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
                let frame: HTTPProcessFrame? = bytes.withUnsafeBytes {
                    var input = $0
                    return try? HTTPProcessFrame.read(from: &input)
                }
                guard case .message(let message)? = frame,
                    let report = try? HTTPProcessToSidecarMessage(message)
                else { return }
                precondition((try? HTTPProcessToSidecarMessage(report.encoded)) == report)
                guard case .counted(_, let rule, let counts) = report else { return }
                var (metrics, text) = (RequestMetrics(), PrometheusTextWriter())
                metrics.add(counts, peer: "a/b", port: 80, rule: rule)
                metrics.write(to: &text)
            }
        )
        let seeds = Self.reports.map { report in
            var output = ByteBuffer()
            HTTPProcessFrame.message(report.encoded).write(to: &output)
            return Array(buffer: output)
        }
        try Mutations.check(
            "reports", of: [property], from: seeds)
    }
}
