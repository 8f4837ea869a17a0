import Identity
import Primitives
import SidecarProtocol
import Testing

@Suite("A sidecar without a node")
struct NodeAbsenceTests {
    @Test("of fifty sidecars that lose the node at once, only a few request a start before it is back")
    func spreads() {
        let chances = (0..<50).map { UInt64($0) &* 0x9E37_79B9_7F4A_7C15 }
        let pauses = chances.map { chance in
            var absence = NodeStartBackoff()
            return absence.nextDelay(isLaunching: false, randomValue: chance)
        }.sorted()
        #expect(pauses[49] <= Limits.nodeRequestSpread)
        // A node listens some 50 ms after it was asked for.
        #expect(pauses.count { $0 <= pauses[0] + .milliseconds(50) } <= 8, "\(pauses)")
    }

    @Test(
        "unsuccessful requests for a node back off up to a limit, and never stop", arguments: [true, false])
    func backsOff(isLaunching: Bool) {
        var absence = NodeStartBackoff()
        let pauses = (0..<80).map { _ in absence.nextDelay(isLaunching: isLaunching, randomValue: .max - 7) }
        let most = isLaunching ? Limits.nodeRequestDelayMaximum : Limits.nodeRequestSpreadMaximum
        #expect(pauses.allSatisfy { $0.milliseconds <= most.milliseconds * 3 / 2 })
        if isLaunching {
            #expect(pauses[0] < .milliseconds(200), "somebody waits")
            #expect(pauses[3] > pauses[0] && pauses[79] >= most)
        }
    }
}
