// Runs a drill: a self-test that measures how quickly connections are closed once their permission is revoked. The test
// connections use the same code for sessions, permission checks and TCP as real ones. They run on this sidecar's event loop,
// alongside its real traffic.
//
// Theory of operation
//
//   Two synthetic sidecars, called canaries (`DrillWorkloadPair`), connect over loopback TCP. Each has its own state machine,
//   permissions and decision counter, so revoking a canary's permission rechecks only test connections. These connections share
//   the code, the event loop and the kernel with real ones, and the drill measures those shared parts. Both ends of each test
//   connection write 256 bytes every millisecond.

import Identity
import NIOCore
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

final class CutLatencyDrill {
    typealias Outcome = Result<PermissionWithdrawalDrill, DrillFailure>

    struct DrillFailure: Error, CustomStringConvertible {
        let description: String
    }

    private let loop: any EventLoop
    private let pair: DrillWorkloadPair
    private let caller: SyntheticSidecar
    private let callee: SyntheticSidecar
    private var listener: PeerListener?
    private var drill: PermissionWithdrawalDrill
    private var finished: ((Outcome) -> Void)?

    /// Sets up a drill. `finished` is called once with the outcome, on the event loop.
    init(
        samples: Int, on events: SocketEventDispatcher, finished: @escaping (Outcome) -> Void
    ) throws {
        loop = events.eventLoop
        self.finished = finished
        let now = Now.current()
        pair = try DrillWorkloadPair(seed: .random(count: DrillWorkloadPair.seedByteCount), at: now.wall)
        drill = PermissionWithdrawalDrill(samples: samples, at: now.monotonic)
        caller = SyntheticSidecar(pair.caller, .caller, on: events, at: now)
        callee = SyntheticSidecar(pair.callee, .callee, on: events, at: now)
        var listening = WorkloadConfiguration(workload: pair.callee.configuration.workload)
        listening.listen = ["127.0.0.1:0"]
        listener = try PeerListener(listening, on: loop) { [weak self] socket in
            guard let self else { return Socket.abort(socket) }
            callee.accept(socket)
        }
        try listener?.startAcceptingPeers(handshakeKeys: callee.firstFlightKeys)
    }

    func start() {
        for side in [caller, callee] {
            side.onEvent = { [unowned self, unowned side] in handleCanaryEvent($0, $1, at: side.side) }
        }
        callee.handleInput(.listening(listener?.endpoints ?? []))
        // Open one test connection, which makes the synthetic caller look up the synthetic callee. Then answer the lookup with
        // the callee's announcement.
        caller.openFlow(DrillWorkloadPair.port)
        deliverCalleeAnnouncements()
        runStepAndScheduleNext()
    }

    private func deliverCalleeAnnouncements() {
        for record in callee.announced.records {
            caller.handleInput(.announcement(record, certificates: callee.announced.certificates))
        }
    }

    private func handleCanaryEvent(
        _ event: SyntheticSidecar.Event, _ stream: StreamID, at side: PermissionWithdrawalDrill.Side
    ) {
        let now = MonotonicTime.current()
        switch event {
        case .opened: if side == .caller { drill.recordFlowOpened(UInt64(stream.number)) }
        case .moved(let count): drill.recordTransfer(count, flow: UInt64(stream.number), at: side, now)
        case .cut: drill.recordFlowCut(UInt64(stream.number), on: side, at: now)
        }
    }

    // MARK: Steps

    private func runStepAndScheduleNext() {
        caller.tick()
        callee.tick()
        switch drill.nextStep(
            isPermitted: caller.isPermitted(DrillWorkloadPair.port), at: MonotonicTime.current())
        {
        case .wait: break
        case .open(let count): for _ in 0..<count { caller.openFlow(DrillWorkloadPair.port) }
        case .withdraw(let side): withdrawCanaryPermission(on: side)
        case .restore(let side):
            canarySidecar(for: side).handleInput(.configuration(canaryConfiguration(side).configuration))
        case .finish: return closeCanariesAndReport(.success(drill))
        case .fail(let why): return closeCanariesAndReport(.failure(DrillFailure(description: why)))
        }
        let bound = NIOLoopBound(self, eventLoop: loop)
        loop.scheduleTask(in: .milliseconds(1)) { bound.value.runStepAndScheduleNext() }
    }

    private func withdrawCanaryPermission(on side: PermissionWithdrawalDrill.Side) {
        drill.recordPermissionWithdrawalTime(at: MonotonicTime.current())
        canarySidecar(for: side).handleInput(.configuration(canaryConfiguration(side).withdrawn))
    }

    private func canarySidecar(for side: PermissionWithdrawalDrill.Side) -> SyntheticSidecar {
        side == .caller ? caller : callee
    }

    private func canaryConfiguration(_ side: PermissionWithdrawalDrill.Side)
        -> DrillWorkloadPair.DrillWorkload
    {
        side == .caller ? pair.caller : pair.callee
    }

    private func closeCanariesAndReport(_ outcome: Outcome) {
        caller.close()
        callee.close()
        listener?.close()
        listener = nil
        finished?(outcome)
        finished = nil
    }
}

extension [UInt8] {
    /// Random bytes from the kernel.
    fileprivate static func random(count: Int) -> [UInt8] {
        var random = SystemRandomNumberGenerator()
        return (0..<count).map { _ in random.next() }
    }
}
