import Placement
import Primitives
import Testing

@testable import Runner

@Suite("Troubles that the agents report") struct ReportedTroublesTests {
    private func at(_ seconds: UInt64) -> MonotonicTime { MonotonicTime(nanoseconds: 0) + .seconds(seconds) }

    @Test(
        "a reported problem counts after lasting for its delay, or at once if it was known before a runner restart",
        arguments: [
            (AlertCondition.Kind.site, UInt64(30)), (.severalHomes, 30), (.waiting, 60), (.takeover, 300),
            (.copy, 300),
        ])
    func delays(_ kind: AlertCondition.Kind, _ seconds: UInt64) {
        let trouble = [AlertCondition(kind, "shop/db", on: "a", "")]
        var reported = AgentAlertDebouncer()
        #expect(reported.conditionsToRaise(reported: trouble, alreadyRaised: [], at: at(0)) == [])
        #expect(reported.conditionsToRaise(reported: [], alreadyRaised: [], at: at(1)) == [])
        #expect(reported.conditionsToRaise(reported: trouble, alreadyRaised: [], at: at(2)) == [])
        #expect(reported.conditionsToRaise(reported: trouble, alreadyRaised: [], at: at(1 + seconds)) == [])
        #expect(
            reported.conditionsToRaise(reported: trouble, alreadyRaised: [], at: at(2 + seconds)) == trouble)
        var next = AgentAlertDebouncer()
        #expect(next.conditionsToRaise(reported: trouble, alreadyRaised: trouble, at: at(0)) == trouble)
    }
}
