import SidecarLogic
import Testing
import Workloads

/// A connection through its handshake: the workload's next number is 1001, libslirp's 501.
struct ConnectionBench {
    enum Side: CaseIterable { case peer, egress }

    let gate = GateBench()
    let side: Side
    var port: UInt16 { side == .peer ? 80 : 443 }
    var address: IPv4Address { side == .peer ? SampleFrames.peer : SampleFrames.outside }
    var flow: StackFlowKey {
        StackFlowKey(.tcp, sourcePort: 40_000, destination: IPv4Endpoint(address, port))
    }

    init(_ side: Side) throws {
        self.side = side
        try begin(1000, 500)
    }

    func begin(_ own: UInt32, _ back: UInt32) throws {
        let opening = workload(.syn, own, acknowledging: 0)
        switch side {
        case .peer:
            _ = gate.answer(try #require(gate.question(opening)), .open)
        case .egress:
            #expect(gate.allow(flow.destination, .tcp, until: nil))
            #expect(gate.receive(opening).reachesStack)
            _ = gate.registered(flow)
        }
        #expect(stack([.syn, .ack], back, acknowledging: own &+ 1) == .pass)
        #expect(gate.receive(workload(.ack, own &+ 1, acknowledging: back &+ 1)).reachesStack)
        if side == .peer { #expect(gate.registered(flow) != nil) }
    }

    func workload(
        _ flags: TCPSegment.Flags, _ sequence: UInt32, acknowledging: UInt32, data: [UInt8] = []
    ) -> [UInt8] {
        SampleFrames(to: address).tcp(
            40_000, port, flags, sequence: sequence, acknowledgement: acknowledging, data: data)
    }

    /// A frame of libslirp's to the workload.
    func back(_ flags: TCPSegment.Flags, _ sequence: UInt32, acknowledging: UInt32, data: [UInt8] = [])
        -> [UInt8]
    {
        var sample = SampleFrames(to: SampleFrames.own)
        sample.source = address
        return sample.tcp(port, 40_000, flags, sequence: sequence, acknowledgement: acknowledging, data: data)
    }

    func stack(_ flags: TCPSegment.Flags, _ sequence: UInt32, acknowledging: UInt32)
        -> StackPacketFilter.FrameVerdict
    {
        gate.passes(back(flags, sequence, acknowledging: acknowledging))
    }
}
