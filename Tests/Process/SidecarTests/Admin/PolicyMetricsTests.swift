import Identity
import Primitives
import SidecarProtocol
import Testing
import Transport

@testable import Sidecar

@Suite struct PolicyMetricsTests {
    @Test(
        "the cut latency histogram has buckets per reason, and ignores flows that finished normally"
    )
    func histogram() {
        var latencies = CutLatencyHistograms()
        latencies.recordCut(reason: .policy, latency: .milliseconds(2))
        latencies.recordCut(reason: .policy, latency: .seconds(9))
        latencies.recordCut(reason: .lock, latency: .milliseconds(0))
        latencies.recordCut(reason: .finished, latency: .seconds(1))
        var text = PrometheusTextWriter()
        latencies.writeHistograms(to: &text)
        let name = "mesh_authz_cut_latency_seconds"
        for line in [
            "# TYPE \(name) histogram", "\(name)_bucket{reason=\"policy\",le=\"0.001\"} 0",
            "\(name)_bucket{reason=\"policy\",le=\"0.005\"} 1",
            "\(name)_bucket{reason=\"policy\",le=\"5\"} 1",
            "\(name)_bucket{reason=\"policy\",le=\"+Inf\"} 2", "\(name)_count{reason=\"policy\"} 2",
            "\(name)_sum{reason=\"policy\"} 9.002", "\(name)_count{reason=\"lock\"} 1",
        ] { #expect(text.text.contains(line + "\n"), "\(line) isn't in \(text.text)") }
        #expect(!text.text.contains("finished"))
    }

    @Test("a policy change counts every flow that it cut, and lists them up to a limit")
    func change() throws {
        let head = try #require(PolicyEpochAndHash(epoch: 1, hash: [UInt8](repeating: 1, count: 32)))
        var change = PolicyClosedFlowsReport(head: head, at: MonotonicTime(nanoseconds: 5_000_000_000))
        for number in 0...Limits.policyChangeFlowsMaximum {
            let flow = FlowID([UInt8](repeating: UInt8(truncatingIfNeeded: number), count: 16))
            change.addClosedFlow(flow, timeSincePolicyChange: .milliseconds(UInt64(number)))
        }
        #expect(change.flowCount == Limits.policyChangeFlowsMaximum + 1)
        #expect(change.flows.count == Limits.policyChangeFlowsMaximum)
        for (seconds, isCaused) in [(2, false), (3, true), (5, true), (7, true), (8, false)] {
            let time = MonotonicTime(nanoseconds: UInt64(seconds) * 1_000_000_000)
            #expect(change.isWithinAttributionWindow(time) == isCaused, "\(seconds) s")
        }
        #expect(change.duration == .milliseconds(UInt64(Limits.policyChangeFlowsMaximum)))
    }
}
