import SidecarLogic
import Testing
import Workloads

@Suite("The gate and connections that have ended")
struct StackGateEndTests {
    @Test(
        "a connection is released from libslirp only once both FINs are acknowledged",
        arguments: ConnectionBench.Side.allCases)
    func peerFirst(_ side: ConnectionBench.Side) throws {
        let bench = try ConnectionBench(side)
        #expect(bench.stack([.fin, .ack], 501, acknowledging: 1001) == .pass)
        // Data still flows the other way.
        _ = bench.gate.receive(bench.workload(.ack, 1001, acknowledging: 502, data: [1, 2, 3]))
        _ = bench.gate.receive(bench.workload([.fin, .ack], 1004, acknowledging: 502))
        #expect(bench.stack(.ack, 502, acknowledging: 1004) == .pass)
        #expect(bench.gate.gate.takeFinishedTCPFlows().isEmpty)
        #expect(bench.gate.gate.makeRSTFrame(forFinishedFlow: bench.flow) == nil)
        #expect(bench.stack(.ack, 502, acknowledging: 1005) == .pass)
        #expect(bench.gate.gate.takeFinishedTCPFlows() == [bench.flow])
        let reset = try #require(bench.gate.gate.makeRSTFrame(forFinishedFlow: bench.flow)?.tcp)
        #expect(reset.flags == .rst && reset.sequence == 1005 && reset.destinationPort == bench.port)
        #expect(bench.gate.gate.takeFinishedTCPFlows().isEmpty)
    }

    @Test(
        "a simultaneous close releases the connection once both FINs are acknowledged",
        arguments: ConnectionBench.Side.allCases)
    func together(_ side: ConnectionBench.Side) throws {
        let bench = try ConnectionBench(side)
        _ = bench.gate.receive(bench.workload([.fin, .ack], 1001, acknowledging: 501))
        #expect(bench.stack([.fin, .ack], 501, acknowledging: 1001) == .pass)
        #expect(bench.stack(.ack, 502, acknowledging: 1002) == .pass)
        #expect(bench.gate.gate.takeFinishedTCPFlows().isEmpty)
        #expect(bench.gate.receive(bench.workload(.ack, 1002, acknowledging: 502)).reachesStack)
        #expect(bench.gate.gate.takeFinishedTCPFlows() == [bench.flow])
        #expect(bench.gate.gate.makeRSTFrame(forFinishedFlow: bench.flow) != nil)
    }

    @Test("a repeated end counts once", arguments: ConnectionBench.Side.allCases)
    func repeated(_ side: ConnectionBench.Side) throws {
        let bench = try ConnectionBench(side)
        for _ in 0..<2 { #expect(bench.stack([.fin, .ack], 501, acknowledging: 1001) == .pass) }
        for _ in 0..<2 { _ = bench.gate.receive(bench.workload([.fin, .ack], 1001, acknowledging: 502)) }
        for _ in 0..<2 { #expect(bench.stack(.ack, 502, acknowledging: 1002) == .pass) }
        #expect(bench.gate.gate.takeFinishedTCPFlows() == [bench.flow])
    }

    @Test(
        "releasing an old connection doesn't affect a new one with the same addresses",
        arguments: ConnectionBench.Side.allCases)
    func reused(_ side: ConnectionBench.Side) throws {
        let bench = try ConnectionBench(side)
        #expect(bench.stack([.fin, .ack], 501, acknowledging: 1001) == .pass)
        _ = bench.gate.receive(bench.workload([.fin, .ack], 1001, acknowledging: 502))
        #expect(bench.stack(.ack, 502, acknowledging: 1002) == .pass)
        _ = bench.gate.unregistered(bench.flow)
        #expect(bench.gate.gate.takeFinishedTCPFlows() == [bench.flow])
        #expect(bench.gate.gate.makeRSTFrame(forFinishedFlow: bench.flow) == nil)
        try bench.begin(9000, 7000)
        #expect(bench.gate.gate.makeRSTFrame(forFinishedFlow: bench.flow) == nil)
    }
}
