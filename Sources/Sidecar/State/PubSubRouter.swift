// Routes pub/sub channels between workloads, with one stream to each subscriber's sidecar and one from each publisher's.
//
// Theory of operation
//
//   PUBLISH ── state process ──▶ this router ──▶ one sender per stream ──▶ stream ──▶ the other sidecar
//   program ◀── its SUBSCRIBE ◀── state process ◀── one receiver per stream ◀── stream ◀── the other sidecar
//
//   `SidecarCore` authorizes each stream as it does a flow. A publisher's sidecar gets flow-control credit for a message once the
//   local state process has accepted it, or it has been dropped. That bounds the buffering of incoming messages.

import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class PubSubRouter: LoopIterationEndHandler {
    typealias Message = (channel: [UInt8], text: [UInt8])

    struct MessageCounts {
        var published: UInt64 = 0
        var heard: UInt64 = 0
        /// The number of messages published here that were dropped for a subscriber, because they were too large or the
        /// subscriber was too slow.
        var missed: UInt64 = 0
        /// The number of messages published by other workloads that this program missed.
        var unheard: UInt64 = 0
        /// The number of messages that the domain's policy denied, in either direction.
        var denied: UInt64 = 0
    }

    private unowned let driver: SidecarDriver
    private(set) var subscribers: [FlowHandle: SubscriberStream] = [:]
    private(set) var publishers: [FlowHandle: PublisherStream] = [:]
    /// The accumulated counts of streams that have closed.
    private var past = MessageCounts()
    /// For each stream, the policy rules that have already been logged as denying a message.
    private var denials: [FlowHandle: Set<String>] = [:]
    /// The messages published during this event loop iteration, which are sent to all subscribers at its end.
    private var published: [Message] = []

    init(_ driver: SidecarDriver) { self.driver = driver }

    var counts: MessageCounts {
        var counts = past
        for stream in subscribers.values { counts.addCounts(ofSubscriber: stream) }
        for stream in publishers.values { counts.addCounts(ofPublisher: stream) }
        return counts
    }

    // MARK: Publishing

    func openSubscriberStream(
        _ id: FlowHandle, on linkID: LinkID, _ open: FlowOpenRequest, _ permit: FlowPermit
    ) {
        guard let link = driver.sessions.links[linkID], let peer = link.peer?.subject?.workload.local
        else {
            return driver.submitToCore(.flowEnded(id, .sessionLost))
        }
        let configuration = driver.core.configuration
        let end = SubscriberStream(
            id, peer,
            PubSubMessageSender(
                permitted: configuration.channelPatterns(of: configuration.publishes, for: peer)),
            hub: self)
        guard let stream = link.openStream(open, permit: permit, handler: end) else {
            return driver.submitToCore(.flowEnded(id, .limit))
        }
        end.attachToStream(link, stream)
        subscribers[id] = end
        driver.replica.state?.setHasChannelSubscribers(true)
        driver.submitToCore(.streamOpened(id, stream))
    }

    func publish(_ message: Message) {
        if published.isEmpty { driver.socketEvents.scheduleAtEndOfIteration(self) }
        published.append(message)
    }

    func loopIterationDidEnd() {
        let messages = published
        published = []
        for stream in subscribers.values { stream.send(messages) }
    }

    // MARK: Subscribing

    func acceptPublisher(_ id: FlowHandle, on linkID: LinkID, _ stream: StreamID, _ permit: FlowPermit) {
        guard let link = driver.sessions.links[linkID], let peer = link.peer?.subject?.workload.local
        else {
            return driver.submitToCore(.deliveryFailed(id, .sessionLost))
        }
        let configuration = driver.core.configuration
        let end = PublisherStream(
            id, peer,
            PubSubMessageReceiver(
                wanted: configuration.channelPatterns(of: configuration.subscribes, for: peer)),
            hub: self)
        publishers[id] = end
        driver.submitToCore(.delivered(id))
        end.attachToStream(link, stream)
        link.attachStream(stream, permit: permit, handler: end)
        end.sendSubscriptions()
    }

    /// Delivers messages to the program's subscribers. `done` is called on the event loop once the state process has handled
    /// them, or they have been dropped because that process isn't running.
    func deliverToLocalSubscribers(_ messages: [Message], done: @escaping () -> Void) {
        guard let state = driver.replica.state else { return done() }
        for (channel, text) in messages { state.send(.hear(channel: channel, text: text)) }
        state.queryReplicaRole { _ in done() }
    }

    // MARK: Reconfiguring and closing

    /// Updates which pub/sub channels each open stream may carry, after a configuration change. `SidecarCore` has already closed
    /// the streams that the new configuration forbids entirely.
    func updateStreamChannelPatterns() {
        let configuration = driver.core.configuration
        for stream in subscribers.values {
            stream.sender.setPermittedChannelPatterns(
                configuration.channelPatterns(of: configuration.publishes, for: stream.peer))
        }
        for stream in publishers.values {
            let wanted = configuration.channelPatterns(of: configuration.subscribes, for: stream.peer)
            if stream.receiver.setSubscribedPatterns(wanted) { stream.sendSubscriptions() }
        }
    }

    /// Removes a stream that the core has closed.
    func closeStream(_ id: FlowHandle) { _ = removeStream(id) }

    /// Removes a stream that the peer has closed or corrupted, and notifies the core.
    func handleStreamEnd(_ id: FlowHandle, _ reason: CloseReason) {
        if removeStream(id) { driver.submitToCore(.flowEnded(id, reason)) }
    }

    private func removeStream(_ id: FlowHandle) -> Bool {
        denials[id] = nil
        if let stream = subscribers.removeValue(forKey: id) {
            past.addCounts(ofSubscriber: stream)
            if subscribers.isEmpty { driver.replica.state?.setHasChannelSubscribers(false) }
            return true
        }
        guard let stream = publishers.removeValue(forKey: id) else { return false }
        past.addCounts(ofPublisher: stream)
        return true
    }

    /// Returns whether the policy allows a message on `channel`. Logs the first time that each rule denies a message on each
    /// stream, even if the denial isn't enforced.
    func authorizeMessage(channel: [UInt8], flow id: FlowHandle, cache verdicts: inout ChannelVerdictCache)
        -> Bool
    {
        guard driver.core.authorizesByChannelName else { return true }
        return verdicts.isChannelAllowed(channel, in: driver.core.decisionEpoch) {
            let now = Now.current()
            let decision = driver.core.authorizePubSubMessage(channel: channel, on: id, at: now)
            if let rule = decision.isAllowed ? decision.objection : decision.rule,
                denials[id, default: []].insert(rule).inserted,
                let record = driver.core.makeDeniedMessageFlowRecord(
                    for: decision, channel: channel, on: id, at: now)
            {
                driver.perform(.record(record))
            }
            return decision.isAllowed
        }
    }

    func reportSlowSubscriber(_ peer: WorkloadName, on id: FlowHandle) {
        if let record = driver.core.makeSlowSubscriberFlowRecord(on: id, at: Now.current()) {
            driver.perform(.record(record))
        }
        driver.logger.warning("subscriber \(peer) is too slow; dropping channel messages")
    }
}

extension PubSubRouter.MessageCounts {
    mutating func addCounts(ofSubscriber stream: SubscriberStream) {
        published &+= stream.sender.sent
        missed &+= stream.sender.missed
        denied &+= stream.sender.denied
    }

    mutating func addCounts(ofPublisher stream: PublisherStream) {
        heard &+= stream.receiver.received
        unheard &+= stream.receiver.missed
        denied &+= stream.receiver.denied
    }
}

/// A stream that sends this workload's channel messages to a subscriber's sidecar.
final class SubscriberStream: LocalStreamHandler {
    let peer: WorkloadName
    var sender: PubSubMessageSender
    private let id: FlowHandle
    private unowned let hub: PubSubRouter
    private weak var link: PeerLink?
    private var stream = StreamID(number: 0)
    private var isReady = true
    private var isBehind = false
    private var verdicts = ChannelVerdictCache()

    init(_ id: FlowHandle, _ peer: WorkloadName, _ sender: PubSubMessageSender, hub: PubSubRouter) {
        self.id = id
        self.peer = peer
        self.sender = sender
        self.hub = hub
    }

    func attachToStream(_ link: PeerLink, _ stream: StreamID) {
        self.link = link
        self.stream = stream
    }

    func send(_ messages: [PubSubRouter.Message]) {
        var hasMissed = false
        for message in messages {
            let outcome = sender.enqueueIfPermittedAndSubscribed(message.text, to: message.channel) {
                hub.authorizeMessage(channel: $0, flow: id, cache: &verdicts)
            }
            if outcome == .missed { hasMissed = true }
        }
        flush()
        if hasMissed, !isBehind { hub.reportSlowSubscriber(peer, on: id) }
        isBehind = hasMissed || (isBehind && sender.waitingByteCount > 0)
    }

    private func flush() {
        guard let link else { return }
        while isReady, let bytes = sender.takeOutput() {
            isReady = link.write(ByteBuffer(bytes: bytes), on: stream)
        }
    }

    func streamDidBecomeWritable() {
        isReady = true
        flush()
    }

    func receive(_ bytes: ByteBuffer) {
        link?.reportConsumedBytes(bytes.readableBytes, on: stream)
        do {
            try bytes.withUnsafeReadableBytes { try sender.receiveSubscriptionFrames($0) }
        } catch {
            link?.resetStream(stream, .protocolError)
            hub.handleStreamEnd(id, .protocolError)
        }
    }

    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEndOfStream() { receiveReset(.finished) }
    func receiveReset(_ reason: CloseReason) { hub.handleStreamEnd(id, reason) }
}

/// A stream that receives channel messages from a publisher's sidecar.
final class PublisherStream: LocalStreamHandler {
    let peer: WorkloadName
    var receiver: PubSubMessageReceiver
    private let id: FlowHandle
    private unowned let hub: PubSubRouter
    private weak var link: PeerLink?
    private var stream = StreamID(number: 0)
    private var verdicts = ChannelVerdictCache()

    init(_ id: FlowHandle, _ peer: WorkloadName, _ receiver: PubSubMessageReceiver, hub: PubSubRouter) {
        self.id = id
        self.peer = peer
        self.receiver = receiver
        self.hub = hub
    }

    func attachToStream(_ link: PeerLink, _ stream: StreamID) {
        self.link = link
        self.stream = stream
    }

    /// Tells the publisher which channels to send. Backpressure is ignored, because the message is short and the link buffers it.
    func sendSubscriptions() { _ = link?.write(ByteBuffer(bytes: receiver.subscriptionFrame), on: stream) }

    func receive(_ bytes: ByteBuffer) {
        let count = bytes.readableBytes
        do {
            let messages = try bytes.withUnsafeReadableBytes { bytes in
                try receiver.receive(bytes) { hub.authorizeMessage(channel: $0, flow: id, cache: &verdicts) }
            }
            guard !messages.isEmpty else { return returnCredit(byteCount: count) }
            hub.deliverToLocalSubscribers(messages) { self.returnCredit(byteCount: count) }
        } catch {
            link?.resetStream(stream, .protocolError)
            hub.handleStreamEnd(id, .protocolError)
        }
    }

    private func returnCredit(byteCount count: Int) { link?.reportConsumedBytes(count, on: stream) }

    func streamDidBecomeWritable() {}
    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEndOfStream() { receiveReset(.finished) }
    func receiveReset(_ reason: CloseReason) { hub.handleStreamEnd(id, reason) }
}
