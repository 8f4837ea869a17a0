import Identity
import Primitives
import Workloads

/// Aggregates refused egress attempts, so that a program's endless retries don't fill the log. The first refusal of each kind is
/// reported immediately, and repeats within a second are reported together.
struct EgressRefusalAggregator: Sendable {
    private struct RefusalKey: Hashable {
        var refusal: EgressFlowReport.Refusal
        var flowProtocol: FlowProtocol
        var destination: IPv4Endpoint
    }

    private struct AggregatedRefusals {
        var tuple: FourTuple
        var attempts: UInt32 = 0
        var since: MonotonicTime
    }

    enum ReportTiming: Equatable {
        case now(EgressFlowReport)
        case later
        /// The refusal isn't reported, because the table of refusal kinds is full.
        case never
    }

    private var entries: [RefusalKey: AggregatedRefusals] = [:]

    var isEmpty: Bool { entries.isEmpty }

    mutating func recordRefusal(
        _ refusal: EgressFlowReport.Refusal, flow: StackFlowKey, tuple: FourTuple, at now: MonotonicTime
    ) -> ReportTiming {
        let kind = RefusalKey(
            refusal: refusal, flowProtocol: flow.flowProtocol, destination: flow.destination)
        if let entry = entries[kind] {
            entries[kind]?.tuple = tuple
            entries[kind]?.attempts = entry.attempts < .max ? entry.attempts + 1 : .max
            return .later
        }
        guard entries.count < Limits.stackRefusalsMaximum else { return .never }
        entries[kind] = AggregatedRefusals(tuple: tuple, since: now)
        return .now(EgressFlowReport(flow.flowProtocol, tuple, .refused(refusal, attempts: 1)))
    }

    /// Returns a report for each refusal whose repeats have been counted for a second. A refusal that wasn't repeated in that
    /// second is forgotten.
    mutating func takeDueReports(at now: MonotonicTime) -> [EgressFlowReport] {
        var reports: [EgressFlowReport] = []
        for (kind, entry) in entries where now - entry.since >= Limits.stackRefusalTime {
            if entry.attempts == 0 {
                entries[kind] = nil
            } else {
                reports.append(
                    EgressFlowReport(
                        kind.flowProtocol, entry.tuple, .refused(kind.refusal, attempts: entry.attempts)))
                entries[kind] = AggregatedRefusals(tuple: entry.tuple, since: now)
            }
        }
        return reports
    }
}
