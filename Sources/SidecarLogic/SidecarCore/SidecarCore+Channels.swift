// Channels between workloads: the publisher's sidecar finds those of subscribers, and opens a stream to each.
//
// Theory of operation
//
//   A subscriber announces itself on its namespace's topic for channels. A publisher subscribes to the topics of
//   the namespaces that `publishes` names, and has a session with each instance that may have a channel in common with
//   it: one that is there already, or one that it dials. On the session lies one flow for all channels, under a permit
//   that both ends decide (Authorizer+Channels) and decide again as they do any other; so it is recorded, counted
//   and cut like one.
//
//   A subscriber that refuses is asked again when anything has changed that decisions rest on, here or in what it
//   announces, and once in a while.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// An instance of another workload that subscribes to channels.
    struct Listener {
        var provider: Provider
        /// The last dial; it may be over.
        var link: LinkID?
        var flow: FlowHandle?
        var failures: UInt64 = 0
        /// Set after a failed flow or dial, until the retry is due.
        var isBackingOff = false
        /// The decision epoch in which either end refused.
        var refusedEpoch: DecisionEpoch?
    }

    struct Channels {
        var listeners: [InstanceID: Listener] = [:]
        /// Where listeners are looked for, with their namespace.
        var topics: [TopicID: String] = [:]
        /// The rules by which subscribers are sought.
        var sought: [ChannelRule] = []
        /// There was no room for an announcement.
        var hasLeftOut = false
        /// The program's subscriptions, as last announced.
        var announced: [ChannelRule] = []
        var flowCount: UInt64 = 0
    }

    // MARK: Announcing and finding

    /// Whether the own certificate lets this instance announce that it subscribes.
    var announcesChannels: Bool {
        guard !configuration.subscribes.isEmpty, let certificate = credential?.certificate else {
            return false
        }
        return certificate.topics.contains(TopicName.channels(configuration.workload.namespace))
    }

    /// The configuration or our certificate has changed.
    mutating func adaptChannels() {
        guard let credential else { return }
        var wanted: [TopicID: String] = [:]
        for rule in configuration.publishes {
            guard let namespace = rule.namespace(own: configuration.workload) else { continue }
            wanted[TopicID(name: TopicName.channels(namespace), key: credential.discoveryKey)] = namespace
        }
        let known = channels.topics
        channels.topics = wanted
        if isNodeConnected {
            let gone = known.keys.filter { wanted[$0] == nil }
            let new = wanted.keys.filter { known[$0] == nil }
            for topic in SidecarCore.ordered(gone) { effects.append(.unsubscribe(topic)) }
            // New rules may match subscribers that were skipped before.
            let isOther = channels.sought != configuration.publishes
            for topic in SidecarCore.ordered(isOther ? Array(wanted.keys) : new) {
                effects.append(.subscribe(topic))
            }
        }
        channels.sought = configuration.publishes
        for (id, listener) in channels.listeners where !isSought(listener.provider) { dropListener(id) }
        if channels.announced != configuration.subscribes {
            channels.announced = configuration.subscribes
            if !configuration.subscribes.isEmpty, !announcesChannels {
                log(.error, "cannot subscribe to other workloads' channels: mesh-node is too old")
            }
            register()
        }
        decideChannels()
    }

    mutating func subscribeToChannels() {
        for topic in SidecarCore.ordered(Array(channels.topics.keys)) { effects.append(.subscribe(topic)) }
    }

    private static func ordered(_ topics: [TopicID]) -> [TopicID] {
        topics.sorted { $0.bytes.lexicographicallyPrecedes($1.bytes) }
    }

    private func isSought(_ provider: Provider) -> Bool {
        guard let key = credential?.discoveryKey, let workload = provider.certificate.identity?.workload
        else {
            return false
        }
        let rules = configuration.publishes.filter { $0.covers(workload, own: configuration.workload) }
        return !rules.isEmpty && provider.announcement.mayHear(rules, key: key)
    }

    /// - Parameter provider: verified, and on a topic of channels.
    mutating func listenerAnnounced(_ provider: Provider) {
        let id = provider.announcement.instance
        let known = channels.listeners[id]
        if let known, known.provider.announcement.supersedes(provider.announcement) { return }
        guard isSought(provider) else { return dropListener(id) }
        guard known != nil || hasRoomForListener() else {
            channels.hasLeftOut = true
            return log(
                .warning,
                "ignoring instance \(id): more than \(Limits.channelListenersMaximum) subscribers")
        }
        channels.listeners[id, default: Listener(provider: provider)].provider = provider
        // Retry once in a while, or because something has changed at the subscriber.
        forgive(listener: id)
        reach(listener: id)
    }

    /// Evicts an unreachable subscriber if the table is full.
    private mutating func hasRoomForListener() -> Bool {
        guard channels.listeners.count >= Limits.channelListenersMaximum else { return true }
        let away = channels.listeners.filter { $0.value.flow == nil && $0.value.failures > 0 }
        guard
            let last = away.max(by: {
                ($0.value.failures, $1.key.bytes.hex) < ($1.value.failures, $0.key.bytes.hex)
            })?.key
        else { return false }
        dropListener(last)
        return true
    }

    mutating func buryListener(_ tombstone: Tombstone) {
        guard let listener = channels.listeners[tombstone.instance],
            (try? tombstone.verify(certificate: listener.provider.certificate)) != nil,
            tombstone.buries(listener.provider.announcement)
        else { return }
        dropListener(tombstone.instance)
    }

    private mutating func dropListener(_ id: InstanceID) {
        let flow = channels.listeners.removeValue(forKey: id)?.flow
        timers.remove(.listener(id))
        if let flow { cut(flow, .finished, tellPeer: true) }
        guard channels.hasLeftOut, isNodeConnected else { return }
        channels.hasLeftOut = false
        subscribeToChannels()
    }

    // MARK: Publishing

    /// Something has changed that decisions rest on, or a session has come or gone.
    mutating func decideChannels() {
        guard !channels.listeners.isEmpty else { return }
        let ids = channels.listeners.keys.sorted { $0.bytes.lexicographicallyPrecedes($1.bytes) }
        for id in ids { reach(listener: id) }
    }

    mutating func listenerDue(_ id: InstanceID) {
        forgive(listener: id)
        reach(listener: id)
    }

    private mutating func forgive(listener id: InstanceID) {
        channels.listeners[id]?.refusedEpoch = nil
        channels.listeners[id]?.isBackingOff = false
        timers.remove(.listener(id))
    }

    private mutating func refuse(listener id: InstanceID) {
        let epoch = decisionEpoch
        channels.listeners[id]?.refusedEpoch = epoch
    }

    private mutating func reach(listener id: InstanceID) {
        if let refused = channels.listeners[id]?.refusedEpoch, refused != decisionEpoch {
            forgive(listener: id)
        }
        guard !isStopping, !authorizer.isOwnRevoked, let listener = channels.listeners[id],
            listener.flow == nil,
            listener.refusedEpoch == nil, !listener.isBackingOff
        else { return }
        guard now.monotonic < listener.provider.expiry else { return dropListener(id) }
        let sessions = links.keys.filter { links[$0]?.session?.certificate.instance == id }.sorted()
        if let link = sessions.first(where: { links[$0]?.isRetired == false }) ?? sessions.first {
            return openChannels(to: id, on: link)
        }
        guard listener.link.flatMap({ links[$0] }) == nil, !isOwnCertificateOver else { return }
        // An instance that is dialled as a callee has a session soon, and else is dialled here.
        let isDialled = callees.values.contains { $0.providers[id]?.link != nil }
        guard !isDialled else {
            return timers.set(.listener(id), at: now.monotonic + Limits.redialDelayMaximum)
        }
        dial(listener: id, listener.provider)
    }

    private mutating func dial(listener id: InstanceID, _ provider: Provider) {
        guard let workload = provider.certificate.identity?.workload else { return }
        lastLink += 1
        let link = LinkID(number: lastLink)
        links[link] = Link(phase: .diallingListener(id), establishedAt: now.monotonic)
        channels.listeners[id]?.link = link
        let announcement = provider.announcement
        var target = DialTarget(
            endpoints: announcement.ownEndpoints, staticKey: announcement.staticKey, workload: workload,
            topic: announcement.topic, versions: announcement.versions)
        target.relays = relays(of: provider, turn: channels.listeners[id]?.failures ?? 0)
        target.relayTimeout = Limits.callTimeout
        effects.append(.dial(link, target))
    }

    private mutating func openChannels(to id: InstanceID, on link: LinkID) {
        guard let peer = links[link]?.peer, peer.hasAgreed, !isUnrecordable else { return }
        let decision = authorizer.mayPublish(to: peer, at: now)
        guard let permit = authorizer.permit(for: decision) else {
            refuse(listener: id)
            retry(listener: id, wasOpen: false, isRefused: true)
            return recordRefusedChannels(decision, .outbound, on: link)
        }
        channels.flowCount += 1
        let handle = FlowHandle(number: SidecarCore.firstChannelFlow + channels.flowCount)
        channels.listeners[id]?.flow = handle
        var flow = channelFlow(.outbound, with: peer.workload, on: link, permit)
        flow.rule = decision.rule
        flows[handle] = flow
        timers.set(.wait(handle), at: now.monotonic + Limits.flowWait)
        effects.append(.openStream(handle, link, FlowOpen(port: .channels, sourcePort: 0), permit))
    }

    /// The shell numbers all other flows, from 1 on.
    private static let firstChannelFlow: UInt64 = 1 << 62

    private func channelFlow(
        _ direction: FlowDirection, with workload: WorkloadName, on link: LinkID, _ permit: FlowPermit
    ) -> Flow {
        let publisher = direction == .outbound ? configuration.workload : workload
        let address = addresses?.address(of: publisher).map { IPAddress(v4: $0) }
        return Flow(
            direction: direction, workload: workload, port: .channels,
            source: Endpoint(address ?? ranges.own.state.address, 0),
            destination: ranges.own.state, phase: .opening, link: link, permit: permit,
            since: now.monotonic)
    }

    /// A flow of channels is over, whoever ended it.
    mutating func channelsEnded(_ flow: FlowHandle, _ reason: CloseReason) {
        guard let id = channels.listeners.first(where: { $0.value.flow == flow })?.key else { return }
        let wasOpen = flows[flow]?.phase == .open
        channels.listeners[id]?.flow = nil
        let isRefused = reason == .policy
        if isRefused { refuse(listener: id) }
        retry(listener: id, wasOpen: wasOpen, isRefused: isRefused)
    }

    /// A link is about to be forgotten.
    mutating func forgetListener(on link: LinkID) {
        guard case .diallingListener(let id)? = links[link]?.phase else { return }
        retry(listener: id, wasOpen: false, isRefused: false)
    }

    private mutating func retry(listener id: InstanceID, wasOpen: Bool, isRefused: Bool) {
        guard !isStopping, let listener = channels.listeners[id] else { return }
        let failures = wasOpen ? 0 : listener.failures
        channels.listeners[id]?.failures = failures &+ 1
        channels.listeners[id]?.isBackingOff = true
        let delay = min(Limits.redialDelayFirst * (1 << min(failures, 10)), Limits.redialDelayMaximum)
        timers.set(.listener(id), at: now.monotonic + (isRefused ? Limits.refusedListenerDelay : delay))
    }

    // MARK: Subscribing

    /// A publisher's sidecar asks to be heard.
    mutating func publisherCame(_ id: FlowHandle, _ link: LinkID, _ stream: StreamID) {
        guard let peer = links[link]?.peer else { return }
        func refuse(_ reason: CloseReason) { effects.append(.send(link, .reset(stream, reason))) }
        let others = links[link]?.flows.values.contains {
            flows[$0]?.port == .channels && flows[$0]?.direction == .inbound
        }
        guard others != true, flows.count < Limits.flowsMaximum, publisherCount < Limits.publishersMaximum
        else {
            return refuse(.limit)
        }
        guard !isUnrecordable else { return refuse(.unrecorded) }
        let decision = authorizer.mayHear(from: peer, at: now)
        guard let permit = authorizer.permit(for: decision) else {
            refuse(decision.reason)
            return recordRefusedChannels(decision, .inbound, on: link)
        }
        var flow = channelFlow(.inbound, with: peer.workload, on: link, permit)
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

    private mutating func recordRefusedChannels(
        _ decision: Decision, _ direction: FlowDirection, on link: LinkID
    ) {
        guard let workload = links[link]?.peer?.workload else { return }
        record(
            .denied, direction: direction, port: MeshRange.statePort, workload: workload, link: link,
            flow: nil,
            source: nil, destination: nil, rule: decision.rule, isAllowed: false, reason: decision.reason,
            permit: nil, since: now.monotonic)
    }

    // MARK: Decisions

    func decideChannels(_ direction: FlowDirection, with peer: Authorizer.Peer) -> Decision {
        direction == .outbound
            ? authorizer.mayPublish(to: peer, at: now) : authorizer.mayHear(from: peer, at: now)
    }

    /// Whether messages need to be decided on by the names of their channels.
    package var namesChannels: Bool { authorizer.policy?.namesChannels ?? false }

    /// The decision for a message on a flow of channels.
    package func decide(channel: [UInt8], on id: FlowHandle, at now: Now) -> Decision {
        guard let flow = flows[id], let peer = flow.link.flatMap({ links[$0]?.peer }) else {
            return .deny("no session", .sessionLost)
        }
        return flow.direction == .outbound
            ? authorizer.mayPublish(channel, to: peer, at: now)
            : authorizer.mayHear(channel, from: peer, at: now)
    }

    /// For the records: the subscriber at the other end of this flow begins to miss messages.
    package func recordOfMissing(on id: FlowHandle, at now: Now) -> FlowRecord? {
        record(.refused, of: id, "subscriber is too slow and misses channel messages", .limit, at: now)
    }

    /// For the records: a message isn't let through, or wouldn't be by a policy in audit mode.
    package func record(of decision: Decision, _ channel: [UInt8], on id: FlowHandle, at now: Now)
        -> FlowRecord?
    {
        let name = String(decoding: channel.prefix(Limits.channelPatternBytesMaximum), as: UTF8.self)
        return record(
            decision.isAllowed ? .minute : .refused, of: id, "channel \(name): \(decision.rule)",
            decision.isAllowed ? nil : decision.reason, at: now)
    }

    /// - Parameter event: of a refusal, or said while the flow goes on.
    private func record(
        _ event: FlowRecord.Event, of id: FlowHandle, _ rule: String, _ reason: CloseReason?, at now: Now
    ) -> FlowRecord? {
        var copy = self
        copy.now = now
        copy.effects = []
        copy.flows[id]?.rule = rule
        if event == .refused { copy.flows[id]?.permit = nil }
        copy.record(event, flow: id, reason: reason)
        guard case .record(let record)? = copy.effects.first else { return nil }
        return record
    }

    /// The progress of finding the subscribers that may get the program's first messages.
    package var audience: CalleeDiscovery {
        if configuration.publishes.isEmpty { return .complete }
        if channels.listeners.isEmpty { return .unannounced }
        let isMeeting = channels.listeners.values.contains { listener in
            listener.refusedEpoch == nil && listener.flow.map { flows[$0]?.phase != .open } ?? true
        }
        return isMeeting ? .meeting : .complete
    }
}

extension ServicePort {
    /// In OPEN and in the core's flows: no port of the program, but the channels of its state. Records and policies
    /// say 6379 for it.
    static let channels = ServicePort(0, .tcp)

    package var areChannels: Bool { self == .channels }

    /// As records print it.
    var recorded: ServicePort { areChannels ? MeshRange.statePort : self }
}

extension Limits {
    /// Instances of other workloads that one publishes to, and that one listens to.
    package static let channelListenersMaximum = 256
    package static let publishersMaximum = 256
    /// The retry delay for a subscriber that refuses, if nothing is known to have changed.
    package static let refusedListenerDelay = MonotonicTime.Duration.seconds(10)
}
