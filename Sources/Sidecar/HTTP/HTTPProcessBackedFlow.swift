// A flow (a connection between workloads) whose local end is the sidecar's HTTP proxy process instead of a socket.
//
// Data passes between that process and the peer sidecar. Each gets flow-control credit only when the other has room for more
// data. As in `FlowSocket`, a workload's reset is normally delivered after the data that preceded the reset.

import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport

final class HTTPProcessBackedFlow: TCPFlowHandler {
    /// Receives the events of the stream to the HTTP process.
    private final class HTTPProcessStreamHandler: LocalStreamHandler {
        private let flow: HTTPProcessBackedFlow

        init(_ flow: HTTPProcessBackedFlow) { self.flow = flow }

        func receive(_ bytes: ByteBuffer) { flow.output.append(bytes) }
        func flushReceivedPayload() { flow.flush() }
        func receiveDatagram(_ bytes: ByteBuffer) {}

        func receiveEndOfStream() {
            flow.hasProcessEnded = true
            flow.flush()
        }

        func receiveReset(_ reason: CloseReason) {
            flow.flush()
            flow.resetDeadline = reason.allowsDelivery ? .forDataBeforeReset(at: .current()) : nil
            flow.resetAfterPendingData()
        }

        func streamDidBecomeWritable() {
            flow.isProcessReady = true
            flow.flushReceivedPayload()
        }
    }

    let handle: FlowHandle
    let processStream: StreamID
    private let process: HTTPProcessStreamMultiplexer
    private unowned let owner: any FlowHandlerOwner
    private let events: SocketEventDispatcher
    /// The link to the peer. Nil while the flow waits for its callee, and after the flow has ended.
    private var link: (any StreamTransport)?
    private var stream = StreamID(number: 0)
    private var isLinkReady: Bool = false
    private var isProcessReady: Bool = true
    /// The data from the HTTP process that hasn't been written to the peer link yet.
    private var output = CircularBuffer<ByteBuffer>(initialCapacity: 2)
    private var sentByteCount: Int = 0
    /// The number of bytes received from the peer for which flow-control credit hasn't been returned yet.
    private var owedCredit: Int = 0
    private var hasProcessEnded: Bool = false
    private var hasSentEnd: Bool = false
    private var hasPeerEnded: Bool = false
    private var resetDeadline: TransferStallTimeout?
    private var isOver: Bool = false

    init(
        _ processStream: StreamID, of process: HTTPProcessStreamMultiplexer, handle: FlowHandle,
        owner: any FlowHandlerOwner,
        events: SocketEventDispatcher
    ) {
        self.processStream = processStream
        self.process = process
        self.handle = handle
        self.owner = owner
        self.events = events
        process.attach(HTTPProcessStreamHandler(self), to: processStream)
    }

    func attachToStream(_ link: any StreamTransport, _ stream: StreamID) {
        guard !isOver else { return }
        self.link = link
        self.stream = stream
        if resetDeadline != nil { resetDeadline = .forDataBeforeReset(at: .current()) }
        streamDidBecomeWritable()
    }

    // MARK: Sending to the peer

    func streamDidBecomeWritable() {
        isLinkReady = true
        flush()
    }

    private func flush() {
        while isLinkReady, let link, let bytes = output.popFirst() {
            sentByteCount &+= bytes.readableBytes
            process.reportConsumedBytes(bytes.readableBytes, on: processStream)
            isLinkReady = link.write(bytes, on: stream)
        }
        guard hasProcessEnded, !hasSentEnd, isLinkReady, let link else { return }
        hasSentEnd = true
        link.finishSending(on: stream)
        if hasPeerEnded { cutAndNotifyOwner(reason: .finished) }
    }

    private func resetAfterPendingData() {
        guard !isOver else { return }
        let (left, now): (Int, MonotonicTime) = (undeliveredByteCount, .current())
        // If the flow isn't connected to a peer yet, ignore the reset's deadline and keep waiting. `SidecarCore` limits that wait
        // with its own timeout for finding a callee.
        if left > 0, link == nil || resetDeadline?.checkExpiry(remainingWork: left, at: now) == nil,
            let pause = resetDeadline?.nextCheckDelay(at: now)
        {
            return events.schedule(after: pause) { [self] in resetAfterPendingData() }
        }
        link?.resetStream(stream, .workloadReset)
        cutAndNotifyOwner(reason: .workloadReset)
    }

    var undeliveredByteCount: Int {
        let queued: Int =
            link.map { $0.isStreamAccepted(stream) ? $0.queuedByteCount(on: stream) : sentByteCount } ?? 0
        return output.reduce(queued) { $0 + $1.readableBytes }
    }

    func closeIfFullyDelivered() -> Bool {
        guard hasSentEnd, resetDeadline == nil, let link, link.finishesStreams, link.isStreamAccepted(stream)
        else {
            return false
        }
        link.resetStream(stream, .finished)
        cutAndNotifyOwner(reason: .finished)
        return true
    }

    // MARK: Receiving from the peer

    func receive(_ bytes: ByteBuffer) {
        owedCredit += bytes.readableBytes
        isProcessReady = process.write(bytes, on: processStream)
    }

    func flushReceivedPayload() {
        guard isProcessReady, owedCredit > 0 else { return }
        link?.reportConsumedBytes(owedCredit, on: stream)
        owedCredit = 0
    }

    func receiveDatagram(_ bytes: ByteBuffer) {}

    func receiveEndOfStream() {
        hasPeerEnded = true
        process.finishSending(on: processStream)
        if hasSentEnd { cutAndNotifyOwner(reason: .finished) }
    }

    func receiveReset(_ reason: CloseReason) { cutAndNotifyOwner(reason: reason) }

    // MARK: Closing

    func cut(reason: CloseReason) {
        isOver = true
        link = nil
        process.resetStream(processStream, reason)
    }

    private func cutAndNotifyOwner(reason: CloseReason) {
        guard !isOver else { return }
        cut(reason: reason)
        owner.flowEnded(self, reason)
    }
}
