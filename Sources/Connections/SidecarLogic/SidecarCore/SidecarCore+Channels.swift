// Pub/sub channels between workloads: the publisher's sidecar opens a stream to each subscriber's sidecar.
//
// Theory of operation
//
//   Each namespace has a discovery topic on which its subscribers announce themselves. A publisher watches that topic for each
//   namespace in its `publishes` rules. The publisher opens or reuses a session with each instance that may share a channel with
//   it. A single flow per session carries all channels. Both ends authorize that flow (Authorizer+Channels), and it is
//   reauthorized, recorded, counted and cut like any other flow.
//
//   If a subscriber refuses the flow, the publisher retries periodically. The publisher also retries whenever the subscriber's
//   announcement or the publisher's own authorization inputs change.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// An instance of another workload that subscribes to channels.
    struct Subscriber {
        var provider: DiscoveredInstance
        /// The most recent dial, which may have finished.
        var link: LinkID?
        var flow: FlowHandle?
        var failures: UInt64 = 0
        /// Whether a flow or dial to this subscriber has failed or closed, and the retry isn't due yet.
        var isBackingOff = false
        /// The version of the authorization inputs at the time when either end refused the pub/sub flow to this subscriber.
        var refusedEpoch: DecisionEpoch?
    }

    struct PubSubState {
        var subscribers: [InstanceID: Subscriber] = [:]
        /// The topics on which subscribers are discovered, and the namespace of each.
        var topics: [TopicID: String] = [:]
        /// The `publishes` rules that subscribers were last matched against.
        var publishRules: [ChannelRule] = []
        /// Whether an announcement was dropped because the table was full.
        var hasOverflowed = false
        /// The program's subscriptions, as last announced.
        var announced: [ChannelRule] = []
        var flowCount: UInt64 = 0
    }

    // MARK: Discovery

    /// Whether this instance has subscriptions and its certificate allows it to announce them.
    var announcesChannels: Bool {
        guard !configuration.subscribes.isEmpty, let certificate = credential?.certificate else {
            return false
        }
        return certificate.topics.contains(
            TopicName.channelsTopic(forNamespace: configuration.workload.namespace))
    }

    /// Updates topics and subscribers after a change of the configuration or of this sidecar's certificate.
    mutating func updateSubscriberDiscoveryTopics() {
        guard let credential else { return }
        var wanted: [TopicID: String] = [:]
        for rule in configuration.publishes {
            guard let namespace = rule.peerNamespace(ownWorkload: configuration.workload) else { continue }
            wanted[
                TopicID(name: TopicName.channelsTopic(forNamespace: namespace), key: credential.discoveryKey)] =
                namespace
        }
        let known = channels.topics
        channels.topics = wanted
        if isNodeConnected {
            let gone = known.keys.filter { wanted[$0] == nil }
            let new = wanted.keys.filter { known[$0] == nil }
            for topic in SidecarCore.sortedTopics(gone) { effects.append(.unsubscribe(topic)) }
            // If the `publishes` rules changed, resubscribe to all topics, because the new rules may match subscribers that were
            // skipped before.
            let isOther = channels.publishRules != configuration.publishes
            for topic in SidecarCore.sortedTopics(isOther ? Array(wanted.keys) : new) {
                effects.append(.subscribe(topic))
            }
        }
        channels.publishRules = configuration.publishes
        for (id, subscriber) in channels.subscribers where !isSubscriberForPublishRules(subscriber.provider) {
            dropSubscriber(id)
        }
        if channels.announced != configuration.subscribes {
            channels.announced = configuration.subscribes
            if !configuration.subscribes.isEmpty, !announcesChannels {
                log(.error, "cannot subscribe to other workloads' channels: mesh-node is too old")
            }
            registerWithNode()
        }
        connectToSubscribers()
    }

    mutating func subscribeToChannels() {
        for topic in SidecarCore.sortedTopics(Array(channels.topics.keys)) {
            effects.append(.subscribe(topic))
        }
    }

    private static func sortedTopics(_ topics: [TopicID]) -> [TopicID] {
        topics.sorted { $0.bytes.lexicographicallyPrecedes($1.bytes) }
    }

    private func isSubscriberForPublishRules(_ provider: DiscoveredInstance) -> Bool {
        guard let key = credential?.discoveryKey, let workload = provider.certificate.identity?.workload
        else {
            return false
        }
        let rules = configuration.publishes.filter {
            $0.applies(toPeer: workload, ownWorkload: configuration.workload)
        }
        return !rules.isEmpty && provider.announcement.mightSubscribeToChannel(matching: rules, key: key)
    }

    /// Handles a verified announcement on a channel topic.
    mutating func handleSubscriberAnnouncement(_ provider: DiscoveredInstance) {
        let id = provider.announcement.instance
        let known = channels.subscribers[id]
        if let known, known.provider.announcement.supersedes(provider.announcement) { return }
        guard isSubscriberForPublishRules(provider) else { return dropSubscriber(id) }
        guard known != nil || evictUnreachableSubscriberIfFull() else {
            channels.hasOverflowed = true
            return log(
                .warning,
                "ignoring instance \(id): more than \(Limits.channelListenersMaximum) subscribers")
        }
        channels.subscribers[id, default: Subscriber(provider: provider)].provider = provider
        // Retry the connection to the subscriber immediately. A subscriber announces itself either periodically or after a
        // change, and both cases justify a retry.
        resetBackoff(subscriber: id)
        connect(subscriber: id)
    }

    /// Evicts an unreachable subscriber if the table is full. Returns whether there is room for a new subscriber.
    private mutating func evictUnreachableSubscriberIfFull() -> Bool {
        guard channels.subscribers.count >= Limits.channelListenersMaximum else { return true }
        let away = channels.subscribers.filter { $0.value.flow == nil && $0.value.failures > 0 }
        guard
            let last = away.max(by: {
                ($0.value.failures, $1.key.bytes.hex) < ($1.value.failures, $0.key.bytes.hex)
            })?.key
        else { return false }
        dropSubscriber(last)
        return true
    }

    mutating func applySubscriberTombstone(_ tombstone: Tombstone) {
        guard let subscriber = channels.subscribers[tombstone.instance],
            (try? tombstone.verify(certificate: subscriber.provider.certificate)) != nil,
            tombstone.cancels(subscriber.provider.announcement)
        else { return }
        dropSubscriber(tombstone.instance)
    }

    private mutating func dropSubscriber(_ id: InstanceID) {
        let flow = channels.subscribers.removeValue(forKey: id)?.flow
        timers.remove(.subscriberRetry(id))
        if let flow { cutFlow(flow, reason: .finished, notifyPeer: true) }
        guard channels.hasOverflowed, isNodeConnected else { return }
        channels.hasOverflowed = false
        subscribeToChannels()
    }

    // MARK: Publishing

    /// Tries to open a channel flow to each subscriber that has none. Call this when authorization inputs or sessions change.
    mutating func connectToSubscribers() {
        guard !channels.subscribers.isEmpty else { return }
        let ids = channels.subscribers.keys.sorted { $0.bytes.lexicographicallyPrecedes($1.bytes) }
        for id in ids { connect(subscriber: id) }
    }

    mutating func handleSubscriberRetryTimer(_ id: InstanceID) {
        resetBackoff(subscriber: id)
        connect(subscriber: id)
    }

    private mutating func resetBackoff(subscriber id: InstanceID) {
        channels.subscribers[id]?.refusedEpoch = nil
        channels.subscribers[id]?.isBackingOff = false
        timers.remove(.subscriberRetry(id))
    }

    private mutating func markChannelFlowRefused(subscriber id: InstanceID) {
        let epoch = decisionEpoch
        channels.subscribers[id]?.refusedEpoch = epoch
    }

    private mutating func connect(subscriber id: InstanceID) {
        if let refused = channels.subscribers[id]?.refusedEpoch, refused != decisionEpoch {
            resetBackoff(subscriber: id)
        }
        guard !isStopping, !authorizer.isOwnCertificateRevoked, let subscriber = channels.subscribers[id],
            subscriber.flow == nil,
            subscriber.refusedEpoch == nil, !subscriber.isBackingOff
        else { return }
        guard now.monotonic < subscriber.provider.expiry else { return dropSubscriber(id) }
        let sessions = links.keys.filter {
            links[$0]?.session?.certificate.instance == id && links[$0]?.session?.pool == nil
        }.sorted()
        if let link = sessions.first(where: { links[$0]?.isRetired == false }) ?? sessions.first {
            return openFlowToSubscriber(to: id, on: link)
        }
        guard subscriber.link.flatMap({ links[$0] }) == nil, !isOwnCertificateExpired else { return }
        // This sidecar may already be dialling the subscriber, because the workload also calls it. If so, wait for that session,
        // and retry later in case the dial fails.
        let isDialled = callees.values.contains { $0.providers[id]?.link != nil }
        guard !isDialled else {
            return timers.set(.subscriberRetry(id), at: now.monotonic + Limits.redialDelayMaximum)
        }
        dial(subscriber: id, subscriber.provider)
    }

    private mutating func dial(subscriber id: InstanceID, _ provider: DiscoveredInstance) {
        guard let workload = provider.certificate.identity?.workload else { return }
        lastLink += 1
        let link = LinkID(number: lastLink)
        links[link] = PeerConnectionState(phase: .diallingSubscriber(id), establishedAt: now.monotonic)
        channels.subscribers[id]?.link = link
        let announcement = provider.announcement
        var target = PeerDialTarget(
            endpoints: announcement.ownEndpoints, staticKey: announcement.staticKey, workload: workload,
            topic: announcement.topic, versions: announcement.versions)
        target.relays = relayEndpointsToTry(
            for: provider, failedDials: channels.subscribers[id]?.failures ?? 0)
        target.relayTimeout = Limits.callTimeout
        effects.append(.dial(link, target))
    }

    private mutating func openFlowToSubscriber(to id: InstanceID, on link: LinkID) {
        guard let peer = links[link]?.peer, peer.hasAgreed, !isBlockedByRecordQueue else { return }
        let decision = authorizer.authorizePublishing(to: peer, at: now)
        guard let permit = authorizer.makeFlowPermit(for: decision) else {
            markChannelFlowRefused(subscriber: id)
            scheduleSubscriberRetry(id, flowWasOpen: false, isRefused: true)
            return recordRefusedChannelFlow(decision, .outbound, on: link)
        }
        channels.flowCount += 1
        let handle = FlowHandle(number: SidecarCore.firstChannelFlow + channels.flowCount)
        channels.subscribers[id]?.flow = handle
        var flow = makePubSubFlow(.outbound, with: peer.workload, on: link, permit: permit)
        flow.rule = decision.rule
        flows[handle] = flow
        timers.set(.wait(handle), at: now.monotonic + Limits.flowWait)
        effects.append(.openStream(handle, link, FlowOpenRequest(port: .channels, sourcePort: 0), permit))
    }

    /// The base of the handle numbers for channel flows, which keeps them apart from the numbers that the I/O layer assigns.
    private static let firstChannelFlow: UInt64 = 1 << 62

    private func makePubSubFlow(
        _ direction: FlowDirection, with workload: PeerName, on link: LinkID, permit: FlowPermit
    ) -> Flow {
        let publisher = direction == .outbound ? PeerName(configuration.workload) : workload
        let address = addresses?.address(of: publisher).map { IPAddress(v4: $0) }
        return Flow(
            direction: direction, workload: workload, port: .channels,
            source: Endpoint(address ?? ranges.own.stateEndpoint.address, 0),
            destination: ranges.own.stateEndpoint, phase: .opening, link: link, permit: permit,
            since: now.monotonic)
    }

    /// Schedules a retry after either end has closed a channel flow.
    mutating func retrySubscriberAfterFlowClosed(_ flow: FlowHandle, reason: CloseReason) {
        guard let id = channels.subscribers.first(where: { $0.value.flow == flow })?.key else { return }
        let wasOpen = flows[flow]?.phase == .open
        channels.subscribers[id]?.flow = nil
        let isRefused = reason == .policy
        if isRefused { markChannelFlowRefused(subscriber: id) }
        scheduleSubscriberRetry(id, flowWasOpen: wasOpen, isRefused: isRefused)
    }

    /// Called when the connection `link` is removed. Schedules a retry if that connection was still dialling a subscriber.
    mutating func scheduleRetryIfDiallingSubscriber(on link: LinkID) {
        guard case .diallingSubscriber(let id)? = links[link]?.phase else { return }
        scheduleSubscriberRetry(id, flowWasOpen: false, isRefused: false)
    }

    private mutating func scheduleSubscriberRetry(
        _ id: InstanceID, flowWasOpen wasOpen: Bool, isRefused: Bool
    ) {
        guard !isStopping, let subscriber = channels.subscribers[id] else { return }
        let failures = wasOpen ? 0 : subscriber.failures
        channels.subscribers[id]?.failures = failures &+ 1
        channels.subscribers[id]?.isBackingOff = true
        let delay = min(Limits.redialDelayFirst * (1 << min(failures, 10)), Limits.redialDelayMaximum)
        timers.set(
            .subscriberRetry(id), at: now.monotonic + (isRefused ? Limits.refusedListenerDelay : delay))
    }

    // MARK: Subscribing

    /// Authorizes a publisher's request to open a channel flow.
    mutating func handlePublisherFlowRequest(_ id: FlowHandle, on link: LinkID, stream: StreamID) {
        guard let peer = links[link]?.peer else { return }
        func refuseStream(_ reason: CloseReason) { effects.append(.send(link, .reset(stream, reason))) }
        let others = links[link]?.flows.values.contains {
            flows[$0]?.port == .channels && flows[$0]?.direction == .inbound
        }
        guard others != true, flows.count < Limits.flowsMaximum, publisherCount < Limits.publishersMaximum
        else {
            return refuseStream(.limit)
        }
        guard !isBlockedByRecordQueue else { return refuseStream(.unrecorded) }
        let decision = authorizer.authorizeReceiving(from: peer, at: now)
        guard let permit = authorizer.makeFlowPermit(for: decision) else {
            refuseStream(decision.reason)
            return recordRefusedChannelFlow(decision, .inbound, on: link)
        }
        var flow = makePubSubFlow(.inbound, with: peer.workload, on: link, permit: permit)
        flow.rule = decision.rule
        flow.stream = stream
        flow.id = flowID(of: stream, on: link)
        flows[id] = flow
        links[link]?.flows[stream] = id
        timers.set(.wait(id), at: now.monotonic + Limits.flowWait)
        effects.append(
            .deliver(id, source: flow.source, localSource: flow.source, .channels, permit))
    }

    private var publisherCount: Int {
        flows.values.count { $0.port == .channels && $0.direction == .inbound }
    }

    private mutating func recordRefusedChannelFlow(
        _ decision: Decision, _ direction: FlowDirection, on link: LinkID
    ) {
        guard let workload = links[link]?.peer?.workload else { return }
        emitFlowRecord(
            .denied, direction: direction, port: VirtualAddressRange.statePort, workload: workload,
            link: link,
            flow: nil,
            source: nil, destination: nil, rule: decision.rule, isAllowed: false, reason: decision.reason,
            permit: nil, since: now.monotonic)
    }

    // MARK: Authorization

    func authorizeChannelFlow(_ direction: FlowDirection, with peer: Authorizer.Peer) -> Decision {
        direction == .outbound
            ? authorizer.authorizePublishing(to: peer, at: now)
            : authorizer.authorizeReceiving(from: peer, at: now)
    }

    /// Whether the policy requires each message to be authorized by channel name.
    package var authorizesByChannelName: Bool { authorizer.policy?.hasChannelRules ?? false }

    /// Authorizes a message on a channel flow.
    package func authorizePubSubMessage(channel: [UInt8], on id: FlowHandle, at now: Now) -> Decision {
        guard let flow = flows[id], let peer = flow.link.flatMap({ links[$0]?.peer }) else {
            return .deny("no session", .sessionLost)
        }
        return flow.direction == .outbound
            ? authorizer.authorizePublishing(onChannel: channel, to: peer, at: now)
            : authorizer.authorizeReceiving(onChannel: channel, from: peer, at: now)
    }

    /// Returns the flow record reporting that a subscriber is too slow and has started to miss messages.
    package func makeSlowSubscriberFlowRecord(on id: FlowHandle, at now: Now) -> FlowRecord? {
        makePubSubFlowRecord(
            .refused, of: id, rule: "subscriber is too slow and misses channel messages", reason: .limit,
            at: now)
    }

    /// Returns the flow record for a pub/sub message that is denied, or that would be denied if the policy weren't in audit mode.
    package func makeDeniedMessageFlowRecord(
        for decision: Decision, channel: [UInt8], on id: FlowHandle, at now: Now
    )
        -> FlowRecord?
    {
        let name = String(decoding: channel.prefix(Limits.channelPatternBytesMaximum), as: UTF8.self)
        return makePubSubFlowRecord(
            decision.isAllowed ? .minute : .refused, of: id, rule: "channel \(name): \(decision.rule)",
            reason: decision.isAllowed ? nil : decision.reason, at: now)
    }

    /// Returns a flow record for the channel flow `id` with the given rule and reason, without changing any state.
    ///
    /// - Parameter event: `.refused` for a refusal, or `.minute` for an interim record.
    private func makePubSubFlowRecord(
        _ event: FlowRecord.Event, of id: FlowHandle, rule: String, reason: CloseReason?, at now: Now
    ) -> FlowRecord? {
        var copy = self
        copy.now = now
        copy.effects = []
        copy.flows[id]?.rule = rule
        if event == .refused { copy.flows[id]?.permit = nil }
        copy.emitFlowRecord(event, flow: id, reason: reason)
        guard case .record(let record)? = copy.effects.first else { return nil }
        return record
    }

    /// The progress of discovering and connecting to the subscribers that should receive the program's first messages.
    package var subscriberDiscovery: PeerDiscoveryProgress {
        if configuration.publishes.isEmpty { return .complete }
        if channels.subscribers.isEmpty { return .unannounced }
        let isMeeting = channels.subscribers.values.contains { subscriber in
            subscriber.refusedEpoch == nil && subscriber.flow.map { flows[$0]?.phase != .open } ?? true
        }
        return isMeeting ? .meeting : .complete
    }
}

extension ServicePort {
    /// The pseudo-port that marks a pub/sub channel flow, in OPEN frames and inside `SidecarCore`. Flow records and policies use
    /// port 6379 for such a flow instead.
    static let channels = ServicePort(0, .tcp)

    package var isChannelPort: Bool { self == .channels }

    /// The port to show in flow records: the state store's port for the pub/sub pseudo-port, and otherwise this port.
    var portForRecords: ServicePort { isChannelPort ? VirtualAddressRange.statePort : self }
}

extension Limits {
    /// The maximum number of subscriber instances, and of publisher instances, per sidecar.
    package static let channelListenersMaximum = 256
    package static let publishersMaximum = 256
    /// The delay before retrying a channel flow that either end refused. Applies if nothing is known to have changed since the refusal.
    package static let refusedListenerDelay = MonotonicTime.Duration.seconds(10)
}
