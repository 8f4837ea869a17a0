import Identity
import Primitives
import SidecarLogic
import Workloads

/// A gate with what it asked for, by kind.
final class GateBench {
    var gate: StackPacketFilter
    var now = MonotonicTime(nanoseconds: 1_000_000_000_000)
    var effects: [StackPacketFilter.PacketAction] = []

    init(
        _ datapath: WorkloadConfiguration.Datapath = .slirp, flowsMaximum: Int = Limits.stackFlowsMaximum,
        scope: @escaping @Sendable (IPv4Address) -> AddressScope = { _ in .elsewhere }
    ) {
        gate = StackPacketFilter(
            StackPacketFilter.Configuration(
                own: SampleFrames.own, hardware: SampleFrames.hardware, datapath: datapath,
                flowsMaximum: flowsMaximum, scope: scope))
    }

    /// The effects of one frame from the workload, while the sidecar says nothing.
    func receive(_ frame: [UInt8]) -> [StackPacketFilter.PacketAction] {
        let effects = receive(frame, hasHeard: false)
        return effects == [.hearSidecar] ? receive(frame, hasHeard: true) : effects
    }

    func receive(_ frame: [UInt8], hasHeard: Bool) -> [StackPacketFilter.PacketAction] {
        collect { gate, now, effects in
            gate.filterWorkloadFrame(
                frame.span.bytes, at: now, hasReadSidecarCommands: hasHeard, effects: &effects)
        }
    }

    func answer(_ id: UserSpaceStackConnectionID, _ answer: UserSpaceStackConnectionVerdict)
        -> [StackPacketFilter.PacketAction]
    {
        collect { gate, now, effects in gate.handleSidecarAnswer(id, answer, at: now, effects: &effects) }
    }

    func tick() -> [StackPacketFilter.PacketAction] {
        collect { gate, now, effects in gate.tick(at: now, effects: &effects) }
    }

    func revoke(_ endpoint: IPv4Endpoint, _ flowProtocol: FlowProtocol = .tcp)
        -> [StackPacketFilter.PacketAction]
    {
        collect { gate, now, effects in gate.revokeEgress(endpoint, flowProtocol, at: now, effects: &effects)
        }
    }

    func revoke(_ range: EgressRange) -> [StackPacketFilter.PacketAction] {
        collect { gate, now, effects in gate.revokeEgress(range, at: now, effects: &effects) }
    }

    func allow(_ endpoint: IPv4Endpoint, _ flowProtocol: FlowProtocol, until: MonotonicTime?) -> Bool {
        gate.allowEgress(endpoint, flowProtocol, until: until, at: now)
    }

    func allow(_ range: EgressRange, until: MonotonicTime?) -> Bool {
        gate.allowEgress(range, until: until, at: now)
    }

    /// - Parameter isAtEnd: whether the socket has really ended, if the frame has a FIN.
    func passes(_ frame: [UInt8], isAtEnd: Bool = true) -> StackPacketFilter.FrameVerdict {
        gate.filterFrameToWorkload(frame.span.bytes, at: now) { _, _ in isAtEnd }
    }

    func review(_ flow: StackFlowKey, _ queues: SocketQueueState = SocketQueueState(hasToWrite: false))
        -> [StackPacketFilter
        .PacketAction]
    {
        collect { gate, now, effects in
            gate.advanceConnectionShutdown(flow, queues, at: now, effects: &effects)
        }
    }

    func finish(_ tuple: FourTuple) -> [StackPacketFilter.PacketAction] {
        collect { gate, _, effects in gate.handlePeerFIN(tuple, effects: &effects) }
    }

    func broke(_ flow: StackFlowKey) {
        gate.handleSocketHangUp(flow, hasError: true, hasToWrite: false, at: now)
    }

    func reset(_ tuple: FourTuple) -> [StackPacketFilter.PacketAction] {
        collect { gate, _, effects in gate.resetConnection(tuple, effects: &effects) }
    }

    func disown(_ tuple: FourTuple) -> [StackPacketFilter.PacketAction] {
        collect { gate, _, effects in gate.resetOrphanedConnection(tuple, effects: &effects) }
    }

    func registered(_ flow: StackFlowKey?) -> UserSpaceStackConnectionID? {
        gate.handleSocketOpened(flow, at: now, effects: &effects)
    }

    func unregistered(_ flow: StackFlowKey?) -> [StackPacketFilter.PacketAction] {
        collect { gate, now, effects in gate.handleSocketClosed(flow, at: now, effects: &effects) }
    }

    /// The question that a SYN to `destination` raises.
    func question(_ frame: [UInt8]) -> UserSpaceStackConnectionID? {
        for case .report(.question(let id, _)) in receive(frame) { return id }
        return nil
    }

    private func collect(
        _ change: (inout StackPacketFilter, MonotonicTime, inout [StackPacketFilter.PacketAction]) -> Void
    ) -> [StackPacketFilter.PacketAction] {
        effects.removeAll()
        change(&gate, now, &effects)
        return effects
    }
}

extension [StackPacketFilter.PacketAction] {
    /// The frames for the workload among them.
    var frames: [[UInt8]] { compactMap { if case .transmit(let frame) = $0 { frame } else { nil } } }
    var injected: [[UInt8]] { compactMap { if case .inject(let frame, _) = $0 { frame } else { nil } } }
    var reports: [UserSpaceStackReport] {
        compactMap { if case .report(let report) = $0 { report } else { nil } }
    }
    var egress: [EgressFlowReport] {
        reports.compactMap { if case .egress(let report) = $0 { report } else { nil } }
    }
    /// Whether anything goes to libslirp.
    var reachesStack: Bool {
        contains {
            switch $0 {
            case .input, .open, .inject: true
            case .forward, .transmit, .report, .hearSidecar, .closeInOrder: false
            }
        }
    }
}
