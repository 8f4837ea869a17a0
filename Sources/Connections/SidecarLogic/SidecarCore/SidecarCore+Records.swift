// Flow records, which both ends of a flow write.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Emits a flow record of `event` for the flow `id`.
    ///
    /// - Parameter isCounted: whether to include byte counts, which may require a system call.
    mutating func emitFlowRecord(
        _ event: FlowRecord.Event, flow id: FlowHandle, reason: CloseReason?, isCounted: Bool = true
    ) {
        if let flow = flows[id] { emitFlowRecord(event, of: flow, reason: reason, isCounted: isCounted) }
    }

    mutating func emitFlowRecord(
        _ event: FlowRecord.Event, of flow: borrowing Flow, reason: CloseReason?, isCounted: Bool = true
    ) {
        // A flow that never reached an instance of the callee matched no rule. In place of a rule, record why the callee was
        // unreachable.
        let rule =
            event == .refused && flow.rule.isEmpty ? reasonForMissingSession(with: flow.workload) : flow.rule
        emitFlowRecord(
            event, direction: flow.direction, port: flow.port.portForRecords, workload: flow.workload,
            link: flow.link,
            flow: flow.id, source: flow.source, destination: flow.destination, rule: rule,
            isAllowed: flow.permit != nil, reason: reason, permit: isCounted ? flow.permit : nil,
            since: flow.since)
    }

    /// Whether new flows must be refused. That is the case if the config requires flow records, and their queue is filling up or
    /// the disk refuses them.
    var isBlockedByRecordQueue: Bool { isRecordingPressed && configuration.records == .required }

    mutating func setRecordQueueFull(_ isPressed: Bool) {
        let before = isBlockedByRecordQueue
        isRecordingPressed = isPressed
        guard isBlockedByRecordQueue != before else { return }
        let what =
            isPressed
            ? "cannot write flow records, which the config requires: refusing new connections"
            : "flow records can be written again: accepting new connections"
        updateWhetherNewEgressIsAllowed()
        log(isPressed ? .error : .notice, what)
    }

    /// Returns the flow ID of a stream, or nil if the session has closed.
    mutating func flowID(of stream: StreamID, on link: LinkID) -> FlowID? {
        links.readValue(link) { $0.session?.handshakeHash }.map { FlowID(handshakeHash: $0, stream: stream) }
    }

    mutating func emitFlowRecord(
        _ event: FlowRecord.Event, direction: FlowDirection, port: ServicePort, workload: PeerName,
        link: LinkID?, flow: FlowID?, source: Endpoint?, destination: Endpoint?, rule: String,
        isAllowed: Bool, reason: CloseReason?, permit: FlowPermit?, since: MonotonicTime
    ) {
        guard let own = credential?.certificate, let head = policyHead ?? credential?.policyHead else {
            return
        }
        let isOutbound: Bool = direction == .outbound
        let ownEnd = FlowRecord.CallerOrCallee(
            identity: own.subjectText, version: own.contents.workloadVersion,
            endpoint: isOutbound ? source : destination)
        let certificate: Certificate? = link.flatMap { links.readValue($0) { $0.session?.certificate } }
        let peerEnd: FlowRecord.CallerOrCallee = recordEnd(
            of: workload, certificate: certificate,
            endpoint: isOutbound ? destination : source)
        emit(
            FlowRecord(
                time: now.wall, event: event, flow: flow, direction: direction, port: port,
                source: isOutbound ? ownEnd : peerEnd, destination: isOutbound ? peerEnd : ownEnd,
                isAllowed: isAllowed, rule: rule, head: head,
                decisionEpoch: decisionEpoch.number, bytesSent: permit?.bytesSent ?? 0,
                bytesReceived: permit?.bytesReceived ?? 0,
                durationMilliseconds: (now.monotonic - since).milliseconds, reason: reason))
    }
}
