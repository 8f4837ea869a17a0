// A synthetic sidecar, or canary: a sidecar with the real state machine and real sessions, but without a workload. A drill runs
// two canaries, as caller and callee, to measure how fast connections are closed once they are no longer allowed.

import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// A sidecar without a workload (a canary). Runs `SidecarCore` as `SidecarDriver` does for a real sidecar, and handles the core's
/// inputs, peer connections and flows. Has no workload sockets.
final class SyntheticSidecar: PeerLinkDelegate {
    let side: PermissionWithdrawalDrill.Side
    private let events: SocketEventDispatcher
    private(set) var core: SidecarCore
    private let credentials: CredentialSource
    private var links: [LinkID: PeerLink] = [:]
    private var ends: [FlowHandle: CanaryStreamHandler] = [:]
    /// The peer connection and stream of each inbound flow that is waiting for `SidecarCore` to decide on its delivery.
    private var opening: [FlowHandle: (link: LinkID, stream: StreamID)] = [:]
    private var inputs: [SidecarCore.Input] = []
    private var isHandling = false
    private var lastFlow: UInt64 = 0
    private var acceptedCount: UInt64 = 0
    /// The announcements and certificates that this sidecar's `SidecarCore` has asked to register with the node.
    private(set) var announced: (records: [[UInt8]], certificates: [[UInt8]]) = ([], [])

    /// Called when this end of a flow opens, transfers bytes or is cut. The stream ID identifies the flow at both ends.
    var onEvent: (Event, StreamID) -> Void = { _, _ in }

    enum Event {
        case opened
        case moved(Int)
        case cut
    }

    init(
        _ canary: DrillWorkloadPair.DrillWorkload, _ side: PermissionWithdrawalDrill.Side,
        on events: SocketEventDispatcher, at now: Now
    ) {
        self.side = side
        self.events = events
        core = SidecarCore(
            configuration: canary.configuration, instance: canary.instance, incarnation: 1, addresses: nil,
            now: now)
        credentials = CredentialSource(canary.credential)
        handleInput(.credential(canary.credential))
        handleInput(.nodeConnected)
    }

    func handleInput(_ input: SidecarCore.Input) {
        inputs.append(input)
        guard !isHandling else { return }
        isHandling = true
        var effects: [SidecarCore.Effect] = []
        while !inputs.isEmpty {
            let input = inputs.removeFirst()
            if case .inboundOpen(let flow, let link, let stream, _) = input { opening[flow] = (link, stream) }
            effects.removeAll(keepingCapacity: true)
            core.handle(input, at: Now.current(), effects: &effects)
            for effect in effects { perform(effect) }
        }
        isHandling = false
    }

    /// Fires the core's timer if it is due, and writes test data on each flow.
    func tick() {
        if let deadline = core.nextDeadline, deadline <= MonotonicTime.current() { handleInput(.deadline) }
        for end in ends.values { end.writeTestData() }
    }

    /// Opens a synthetic flow to the first callee, as if a workload had connected to it.
    func openFlow(_ port: ServicePort) {
        guard let callee = core.status.calls.first else { return }
        lastFlow += 1
        let source = Endpoint(core.ownAddress ?? callee.address, UInt16(truncatingIfNeeded: 1024 + lastFlow))
        handleInput(
            .workloadDialled(
                FlowHandle(number: lastFlow), source: source,
                destination: Endpoint(callee.address, port.port), port.protocol))
    }

    /// Returns whether the callee's latest access decision for `port` is to allow it.
    func isPermitted(_ port: ServicePort) -> Bool {
        core.status.calls.first?.verdicts.contains { $0.port == port && $0.verdict == .allow } == true
    }

    var firstFlightKeys: HandshakeTagKeySet { credentials.firstFlightKeys }

    func accept(_ socket: Int32) {
        acceptedCount += 1
        let id = LinkID(number: LinkID.firstAccepted.number + acceptedCount)
        links[id] = PeerLink.accept(
            id: id, socket: socket, credentials: credentials, on: events, delegate: self)
    }

    func close() {
        onEvent = { _, _ in }
        for link in links.values { link.close(.finished) }
        links = [:]
        ends = [:]
    }

    // MARK: Effects

    private func perform(_ effect: SidecarCore.Effect) {
        switch effect {
        case .register(let announcements, let certificates, _):
            announced = (announcements, certificates)
        case .dial(let id, let target):
            links[id] = PeerLink.dial(
                id: id, target: target, credential: credentials.current, on: events, delegate: self)
        case .closeLink(let id, let reason): links.removeValue(forKey: id)?.close(reason)
        case .send(let id, let frame): send(frame, on: id)
        // Treat `offerStream` like `openStream`, and open the flow immediately. A synthetic sidecar has a single instance, so
        // there is no other instance to try.
        case .openStream(let flow, let id, let open, let permit),
            .offerStream(let flow, let id, let open, let permit):
            openStream(flow, id, open, permit)
        case .deliver(let flow, _, _, _, let permit): acceptInboundFlow(flow, permit)
        case .cut(let flow, _): cutFlow(flow)
        case .withdraw, .subscribe, .unsubscribe, .renewCredential, .persistAddresses, .answer, .lookUp,
            .listen,
            .unlisten, .allowEgress, .revokeEgress, .allowEgressRange, .revokeEgressRange, .openPortProxy,
            .balancing,
            .deliverClient,
            .findPorts, .probe, .sayWhenSeen, .releaseDial, .joinStream, .record, .log, .askForCall,
            .callBack,
            .stopped,
            .persistPolicy,
            .readPolicy,
            .tellNode, .tellNodeOfPool, .trustPool, .persistForeignAddresses,
            .replicaUp, .replicaDown, .replicated:
            break
        }
    }

    private func send(_ frame: ControlFrame, on id: LinkID) {
        guard let link = links[id] else { return }
        if case .reset(let stream, let reason) = frame {
            link.resetStream(stream, reason)
        } else {
            link.send(frame)
        }
    }

    private func openStream(_ flow: FlowHandle, _ id: LinkID, _ open: FlowOpenRequest, _ permit: FlowPermit) {
        guard let link = links[id] else { return handleInput(.flowEnded(flow, .sessionLost)) }
        let end = CanaryStreamHandler(link: link, permit: permit)
        guard let stream = link.openStream(open, permit: permit, handler: end) else {
            return handleInput(.flowEnded(flow, .limit))
        }
        registerStreamEnd(end, flow, stream)
        handleInput(.streamOpened(flow, stream))
    }

    private func acceptInboundFlow(_ flow: FlowHandle, _ permit: FlowPermit) {
        guard let (id, stream) = opening.removeValue(forKey: flow), let link = links[id] else {
            return handleInput(.deliveryFailed(flow, .limit))
        }
        let end = CanaryStreamHandler(link: link, permit: permit)
        registerStreamEnd(end, flow, stream)
        handleInput(.delivered(flow))
        link.attachStream(stream, permit: permit, handler: end)
    }

    private func registerStreamEnd(_ end: CanaryStreamHandler, _ flow: FlowHandle, _ stream: StreamID) {
        end.stream = stream
        end.onMove = { [unowned self] in onEvent(.moved($0), stream) }
        ends[flow] = end
        onEvent(.opened, stream)
    }

    private func cutFlow(_ flow: FlowHandle) {
        opening[flow] = nil
        guard let end = ends.removeValue(forKey: flow), let stream = end.stream else { return }
        onEvent(.cut, stream)
    }

    // MARK: Links

    func linkEstablished(_ link: PeerLink, _ peer: SessionPeer) {
        handleInput(.linkEstablished(link.id, peer))
    }

    func linkDidReauthenticate(_ link: PeerLink, _ peer: SessionPeer) {
        handleInput(.linkRenewed(link.id, peer))
    }

    func link(_ link: PeerLink, opened stream: StreamID, _ open: FlowOpenRequest) {
        lastFlow += 1
        handleInput(.inboundOpen(FlowHandle(number: lastFlow), link.id, stream, open))
    }

    func link(_ link: PeerLink, received frame: ControlFrame) { handleInput(.frame(link.id, frame)) }

    func linkClosed(_ link: PeerLink, _ reason: CloseReason, detail: String) {
        guard links.removeValue(forKey: link.id) != nil else { return }
        handleInput(.linkClosed(link.id, reason, detail: detail))
    }
}

/// Simulates the workload at one end of a canary flow: writes a small chunk on request, and consumes all input.
final class CanaryStreamHandler: LocalStreamHandler {
    private let link: PeerLink
    private let permit: FlowPermit
    var stream: StreamID?
    /// Called with the number of bytes that the flow was allowed to transfer, in either direction.
    var onMove: (Int) -> Void = { _ in }
    private var isBlocked = false

    private static let chunk = ByteBuffer(repeating: 0x63, count: 256)

    init(link: PeerLink, permit: FlowPermit) {
        self.link = link
        self.permit = permit
    }

    func writeTestData() {
        guard let stream, !isBlocked else { return }
        let before = permit.bytesSent
        isBlocked = !link.write(CanaryStreamHandler.chunk, on: stream)
        if permit.bytesSent > before { onMove(CanaryStreamHandler.chunk.readableBytes) }
    }

    func receive(_ bytes: ByteBuffer) {
        onMove(bytes.readableBytes)
        if let stream { link.reportConsumedBytes(bytes.readableBytes, on: stream) }
    }

    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEndOfStream() {}
    func receiveReset(_ reason: CloseReason) {}
    func streamDidBecomeWritable() { isBlocked = false }
}
