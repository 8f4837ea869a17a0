import Identity
import Primitives
import SidecarLogic
import Testing
import Workloads

@Suite("The course of a drill")
struct CutDrillTests {
    private var now = MonotonicTime(nanoseconds: 1 << 40)

    /// Opens the flows of one round and lets them flow.
    private mutating func flow(_ drill: inout PermissionWithdrawalDrill, _ count: Int) throws {
        let step = drill.nextStep(isPermitted: true, at: now)
        #expect(step == .open(count))
        for flow in 0..<UInt64(count) {
            drill.recordFlowOpened(flow)
            for side in PermissionWithdrawalDrill.Side.allCases {
                drill.recordTransfer(1, flow: flow, at: side, now)
            }
        }
        let settled = drill.nextStep(isPermitted: true, at: now)
        #expect(settled == .wait)
        now = now + .milliseconds(5)
    }

    @Test("samples are the time until both ends are cut, in turn from either side")
    mutating func rounds() throws {
        var drill = PermissionWithdrawalDrill(samples: 10, at: now)
        let early = drill.nextStep(isPermitted: false, at: now)
        #expect(early == .wait)
        for (side, count) in [(PermissionWithdrawalDrill.Side.caller, 8), (.callee, 2)] {
            try flow(&drill, count)
            let withdraw = drill.nextStep(isPermitted: true, at: now)
            #expect(withdraw == .withdraw(side))
            drill.recordPermissionWithdrawalTime(at: now)
            for flow in 0..<UInt64(count) {
                drill.recordFlowCut(flow, on: side, at: now + .milliseconds(1))
                drill.recordTransfer(1, flow: flow, at: side.other, now + .milliseconds(2))
                let open = drill.nextStep(isPermitted: false, at: now)
                #expect(open == .wait && drill.samples.count == (side == .caller ? 0 : 8))
                drill.recordFlowCut(flow, on: side.other, at: now + .milliseconds(3))
            }
            now = now + .milliseconds(3)
            let taken = drill.nextStep(isPermitted: false, at: now)
            #expect(taken == .wait)
            now = now + .milliseconds(10)
            let after = drill.nextStep(isPermitted: false, at: now)
            #expect(after == (side == .caller ? .restore(side) : .finish))
        }
        #expect(drill.samples == [UInt64](repeating: 3_000_000, count: 10))
        #expect(drill.lastByteMaximum == 2_000_000 && drill.bytesAfterCut == 0)
    }

    @Test("a byte that moves at an end after its cut is counted")
    mutating func bytesAfter() throws {
        var drill = PermissionWithdrawalDrill(samples: 1, at: now)
        try flow(&drill, 1)
        drill.recordPermissionWithdrawalTime(at: now)
        drill.recordFlowCut(0, on: .caller, at: now)
        drill.recordTransfer(7, flow: 0, at: .callee, now)
        #expect(drill.bytesAfterCut == 0)
        drill.recordTransfer(7, flow: 0, at: .caller, now)
        #expect(drill.bytesAfterCut == 7)
    }

    @Test("a step that takes longer than its time fails with its name")
    mutating func timeout() throws {
        var drill = PermissionWithdrawalDrill(samples: 1, at: now)
        let never = drill.nextStep(isPermitted: false, at: now + Limits.drillTimeout)
        #expect(never == .fail("the canary flows were not permitted within 5000 ms"))
        drill = PermissionWithdrawalDrill(samples: 1, at: now)
        try flow(&drill, 1)
        drill.recordPermissionWithdrawalTime(at: now)
        let open = drill.nextStep(isPermitted: true, at: now + Limits.drillTimeout)
        #expect(open == .fail("the canary flows were not cut at both ends within 5000 ms"))
    }

    @Test("a flow that was refused before it moved is opened again")
    mutating func tooEarly() {
        var drill = PermissionWithdrawalDrill(samples: 1, at: now)
        _ = drill.nextStep(isPermitted: true, at: now)
        drill.recordFlowOpened(0)
        drill.recordFlowCut(0, on: .caller, at: now)
        let step = drill.nextStep(isPermitted: true, at: now)
        #expect(step == .wait)
        let again = drill.nextStep(isPermitted: true, at: now)
        #expect(again == .open(1))
    }

    @Test("the sample count is clamped between 1 and the limit")
    func limits() {
        let most = Limits.drillSamplesMaximum
        #expect(PermissionWithdrawalDrill(samples: most, at: now).wanted == most)
        #expect(PermissionWithdrawalDrill(samples: most + 1, at: now).wanted == most)
        #expect(PermissionWithdrawalDrill(samples: 0, at: now).wanted == 1)
    }

    @Test("figures are samples of the nearest rank")
    func figures() throws {
        #expect(DrillLatencyStatistics([]) == nil)
        let one = try #require(DrillLatencyStatistics([5]))
        #expect((one.p50, one.p99, one.maximum) == (5, 5, 5))
        let many = try #require(DrillLatencyStatistics((1...1000).reversed()))
        #expect((many.p50, many.p99, many.maximum, many.samples) == (500, 990, 1000, 1000))
    }

    @Test("canaries trust each other and nobody else, and each permission is their own config's")
    func pair() throws {
        let wall = WallTime(seconds: 1_800_000_000)
        let seed = (0..<DrillWorkloadPair.seedByteCount).map {
            UInt8(truncatingIfNeeded: $0 &* 7 &+ $0 / 256)
        }
        let pair = try DrillWorkloadPair(seed: seed, at: wall)
        let bundle = pair.caller.credential.bundle
        #expect(bundle == pair.callee.credential.bundle)
        for canary in [pair.caller, pair.callee] {
            let chain = CertificateChain(
                leaf: canary.credential.certificate, issuer: canary.credential.chain[0])
            let verified = try bundle.verify(chain, at: wall)
            #expect(verified.instance == canary.instance)
            #expect(verified.identity.workload == canary.configuration.workload)
        }
        #expect(pair.caller.instance != pair.callee.instance)
        let other = try DrillWorkloadPair(seed: seed.reversed(), at: wall)
        #expect(other.caller.credential.bundle.id != bundle.id)
        #expect(pair.caller.withdrawn.calls.map(\.port) == [2])
        #expect(pair.callee.withdrawn.accepts.map(\.ports) == [[2]])
    }
}
