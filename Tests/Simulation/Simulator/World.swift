// The simulator's kernel: sidecars' cores on virtual time over a seeded network.
//
// Theory of operation
//
//   The world is another shell over `SidecarCore`. It holds one queue of events, ordered by time and then
//   by number, and hands each to the core that it is for; the effects become new events. Nothing else
//   moves time. Delays come from one seeded generator, so a seed determines the whole run, and the trace
//   of a run has one hash.
//
//   Sessions are simulated by their frames: ordered, delayed, and lost together when a link breaks. The
//   Noise session underneath has tests of its own. Workloads are models: each open flow's caller sends a
//   chunk every `chunkInterval`, through its permit, and the callee receives it through its own.
//
//   The checker runs at every byte: a byte that a permit admits must be allowed by the configurations of
//   that moment, as the world itself reads them. It shares no code with the `Authorizer`.

import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Workloads

package final class World {
    package private(set) var now: Now
    package var random: SeededRandom
    package private(set) var sidecars: [SimulatedSidecar] = []
    package private(set) var trace = Trace()
    /// The checker's findings; empty in a correct run.
    package internal(set) var violations: [String] = []
    package var domain: SimulatedDomain
    /// Sidecars that neither answer nor end, as a stopped process or a frozen host.
    package var hung: Set<Int> = []

    /// Sidecars of the first release, which answer questions without their numbers.
    package var early: Set<Int> = []

    /// Pairs of sidecars whose frames don't arrive.
    package var partitioned: Set<Set<Int>> = []

    /// Hosts that pass calls on, and the sidecars that they reach.
    package var relays: [Endpoint: Set<Int>] = [:]

    /// Callers whom a policy denies everything, by its epoch.
    package private(set) var denied: [UInt64: Set<WorkloadName>] = [:]

    /// Certificates that were given out.
    package private(set) var renewalCount = 0
    /// While nobody answers, certificates aren't renewed.
    package var isIssuerDown = false

    /// Delays, and routes in one direction that are blocked.
    package var network = SimulatedNetwork()

    private var queue = EventQueue<(World) -> Void>()
    private var announcements: [TopicID: [Int: [UInt8]]] = [:]
    private var subscribers: [TopicID: [Int]] = [:]
    private var certificates: [Int: [[UInt8]]] = [:]

    package static let chunkInterval = MonotonicTime.Duration.milliseconds(7)
    package static let chunkBytes = 1_000

    package init(seed: UInt64) {
        now = Now(
            monotonic: MonotonicTime(nanoseconds: 1_000_000_000), wall: WallTime(seconds: 1_800_000_000))
        random = SeededRandom(seed: seed)
        domain = SimulatedDomain(name: "simulated", random: &random, at: now.wall)
    }

    // MARK: Building

    /// A sidecar with its certificate, connected to the node; returns its index.
    ///
    /// - Parameters:
    ///   - isStarting: its program hasn't opened its ports; `open(port:of:)` does.
    ///   - zone: of its host.
    ///   - isScattered: its certificate, its node, its endpoints and its state come gradually, in an order that the seed chooses.
    package func launch(
        _ configuration: WorkloadConfiguration, lifetime: MonotonicTime.Duration = Limits.leafLifetime,
        isStarting: Bool = false, host: String = SimulatedDomain.firstHost, zone: String? = nil,
        isScattered: Bool = false, statement: InstanceAddressAndDNSInfo? = nil
    ) -> Int {
        let index = sidecars.count
        let instance = InstanceID(random.bytes(16))!
        sidecars.append(
            SimulatedSidecar(
                index: index,
                core: SidecarCore(
                    configuration: configuration, instance: instance, incarnation: 1, addresses: nil,
                    now: now), instance: instance, lifetime: lifetime, host: host))
        sidecars[index].core.statement = statement
        let endpoint = Endpoint(IPAddress(v4: 0x7F00_0001), UInt16(7000 + index))
        if isScattered {
            func chance() -> MonotonicTime.Duration { .milliseconds(random.next() % 3_000) }
            sidecars[index].stateDelay = chance()
            after(chance()) { $0.renew(index) }
            after(chance()) { $0.hand(.nodeConnected, to: index) }
            after(chance()) { $0.hand(.listening([endpoint]), to: index) }
            return index
        }
        renew(index)
        if isStarting {
            sidecars[index].startingPorts = Set(configuration.serves)
            for port in configuration.serves.sorted() { hand(.probed(port, isUp: false), to: index) }
        }
        hand(.nodeConnected, to: index)
        hand(.listening([endpoint], zone: zone.flatMap { Zone($0) }), to: index)
        return index
    }

    package func renew(_ index: Int) {
        let sidecar = sidecars[index]
        let credential = domain.credential(
            for: sidecar.core.configuration.workload, instance: sidecar.instance,
            lifetime: sidecar.lifetime, replicates: sidecar.core.configuration.hasState,
            host: sidecar.host, random: &random, at: now.wall)
        if let old = sidecars[index].credential { sidecars[index].replaced.append(old) }
        sidecars[index].replaced.removeAll { $0.certificate.notAfter <= now.wall }
        sidecars[index].credential = credential
        renewalCount += 1
        hand(.credential(credential), to: index)
        for (link, end) in sidecars[index].links where end.isEstablished {
            after(delay()) { world in
                world.hand(.linkRenewed(end.link, world.peer(index, from: end, link)), to: end.sidecar)
            }
        }
    }

    // MARK: Running

    package func after(_ duration: MonotonicTime.Duration, _ action: @escaping (World) -> Void) {
        queue.add(action, at: now.monotonic + duration)
    }

    package func run(for duration: MonotonicTime.Duration) {
        let end = now.monotonic + duration
        while true {
            let event = queue.next
            let deadline = sidecars.indices.filter { !hung.contains($0) && !sidecars[$0].isDead }.compactMap {
                index in
                sidecars[index].core.nextDeadline.map { ($0, index) }
            }.min { $0 < $1 }
            guard let next = [event, deadline?.0].compactMap({ $0 }).min(), next <= end else { break }
            advance(to: next)
            if let event, event <= next {
                queue.popFirst()?.event(self)
            } else if let deadline {
                hand(.deadline, to: deadline.1)
            }
        }
        advance(to: end)
    }

    private func advance(to time: MonotonicTime) {
        now.monotonic = max(time, now.monotonic)
        now.wall = WallTime(
            milliseconds: 1_799_999_999_000 + wallOffset + Int64(now.monotonic.nanoseconds / 1_000_000))
    }

    /// Milliseconds by which the wall clock was stepped.
    private var wallOffset: Int64 = 0

    package func stepWallClock(by milliseconds: Int64) {
        wallOffset += milliseconds
        advance(to: now.monotonic)
        for index in sidecars.indices { hand(.clockStepped, to: index) }
    }

    package func hand(_ input: SidecarCore.Input, to index: Int) {
        guard !hung.contains(index), !sidecars[index].isDead else { return }
        var effects: [SidecarCore.Effect] = []
        sidecars[index].core.handle(input, at: now, effects: &effects)
        for effect in effects { carryOut(effect, of: index) }
    }

    /// Signs a policy that denies these callers everything, and hands it to one sidecar.
    package func publish(
        epoch: UInt64, denying callers: Set<WorkloadName>, channels: [PolicyRule] = [], at index: Int
    ) {
        denied[epoch] = callers
        var document = PolicyDocument(
            trustDomain: domain.bundle.id, epoch: epoch, issuedAt: now.wall, mode: .enforce,
            unmatched: .configs)
        let anyone = PolicyRule.WorkloadMatcher.anyone
        document.rules = callers.sorted().map { caller in
            let pattern = IdentityPattern(
                namespace: .exactly(caller.namespace), name: .exactly(caller.name))
            return PolicyRule(
                .deny, name: caller.name, from: PolicyRule.WorkloadMatcher([pattern]), to: anyone)
        }
        document.channelRules = channels
        hand(.policy(domain.sign(document, at: now.wall).encoded), to: index)
    }

    func delay() -> MonotonicTime.Duration { network.delay(&random) }

    func note(_ index: Int, _ text: String) {
        trace.add("\(now.monotonic.nanoseconds) \(sidecars[index].core.configuration.workload): \(text)")
    }
}

// MARK: - Effects

extension World {
    private func carryOut(_ effect: SidecarCore.Effect, of index: Int) {
        switch effect {
        case .register(let records, let chain, _): register(records, chain, of: index)
        case .withdraw: announcements = announcements.mapValues { $0.filter { $0.key != index } }
        case .subscribe(let topic): subscribe(index, to: topic)
        case .unsubscribe(let topic): subscribers[topic]?.removeAll { $0 == index }
        case .renewCredential:
            after(delay()) { world in
                guard world.isIssuerDown else { return world.renew(index) }
                world.hand(.renewalFailed("the issuer is down"), to: index)
            }
        case .answer(let query, let answer):
            note(index, "answer \(query.number) \(answer)")
            sidecars[index].answers[query] = answer
        case .listen(let address, let port):
            note(index, "listen \(address) \(port)")
            sidecars[index].listeners.insert(Endpoint(address, port.port))
            if Endpoint(address, port.port) == VirtualAddressRange.original.stateEndpoint {
                beginState(of: index)
            }
        case .unlisten(let address, let port):
            note(index, "unlisten \(address) \(port)")
            sidecars[index].listeners.remove(Endpoint(address, port.port))
        case .dial(let link, let target): dial(link, target, from: index)
        case .closeLink(let link, let reason): closeLink(link, reason, of: index)
        case .send(let link, let frame): send(frame, on: link, from: index)
        case .openStream(let flow, let link, let open, let permit):
            openStream(flow, link, open, permit, from: index)
        case .offerStream(let flow, let link, let open, let permit):
            openStream(flow, link, open, permit, from: index, isOffered: true)
        case .joinStream(let flow):
            sidecars[index].flows[flow]?.isOffered = false
            sendChunk(flow, of: index)
        case .deliver(let flow, _, _, let port, let permit),
            .deliverClient(let flow, _, let port, let permit):
            deliver(flow, port, permit, at: index)
        case .cut(let flow, let reason):
            note(index, "cut \(flow.number) \(reason.name)")
            sidecars[index].flows[flow] = nil
        case .probe(let port):
            after(.seconds(0)) { $0.hand(.probed(port, isUp: $0.sidecars[index].isUp(port)), to: index) }
        case .sayWhenSeen(let link): after(.seconds(0)) { $0.hand(.portsSeen(link), to: index) }
        case .releaseDial(let dial): sidecars[index].heldDials.removeValue(forKey: dial)?(self)
        case .record(let record):
            let flow: String = record.flow?.description ?? "-"
            note(index, "record \(record.event) \(flow) \(record.reason?.name ?? "-")")
            sidecars[index].records.append(record)
        case .replicaUp(let replica):
            note(index, "replica up \(replica)")
            expectState(of: index, for: "replica \(replica) is up")
            sidecars[index].replicas.insert(replica)
        case .replicaDown(let replica):
            note(index, "replica down \(replica)")
            expectState(of: index, for: "replica \(replica) is down")
            sidecars[index].replicas.remove(replica)
        case .replicated(let message, let replica):
            expectState(of: index, for: "a message of replica \(replica)")
            sidecars[index].stateMessages.append((replica, message))
        case .log(let level, let text):
            sidecars[index].lineCount += 1
            if level == .warning || level == .error { sidecars[index].warnings.append(text) }
        case .readPolicy(let bytes, let head):
            let result = Result { () throws(PolicyError) in try ParsedPolicy(canonical: bytes) }
            after(delay()) { $0.hand(.policyRead(result, as: head), to: index) }
        case .persistPolicy, .tellNode, .persistAddresses, .stopped, .allowEgress, .revokeEgress, .lookUp,
            .allowEgressRange, .revokeEgressRange, .openPortProxy, .balancing, .findPorts, .askForCall,
            .callBack, .persistForeignAddresses, .tellNodeOfPool, .trustPool:
            break
        }
    }

    private func beginState(of index: Int) {
        after(sidecars[index].stateDelay) { world in
            world.sidecars[index].hasState = true
            world.hand(.stateBegan, to: index)
        }
    }

    /// Records a violation if a one-time notification comes before the state that must receive it.
    private func expectState(of index: Int, for updates: String) {
        guard !sidecars[index].hasState else { return }
        violations.append("sidecar \(index) has no state yet that could hear this: \(updates)")
    }

    private func register(_ records: [[UInt8]], _ chain: [[UInt8]], of index: Int) {
        certificates[index] = chain
        for bytes in records {
            guard let topic = try? Announcement(canonical: bytes).topic else { continue }
            announcements[topic, default: [:]][index] = bytes
            for subscriber in subscribers[topic] ?? [] { tell(subscriber, bytes, chain) }
        }
    }

    private func subscribe(_ index: Int, to topic: TopicID) {
        if subscribers[topic]?.contains(index) != true { subscribers[topic, default: []].append(index) }
        for (provider, bytes) in (announcements[topic] ?? [:]).sorted(by: { $0.key < $1.key }) {
            tell(index, bytes, certificates[provider] ?? [])
        }
    }

    private func tell(_ index: Int, _ bytes: [UInt8], _ chain: [[UInt8]]) {
        after(delay()) { $0.hand(.announcement(bytes, certificates: chain), to: index) }
    }

    // MARK: Links

    private func dial(_ link: LinkID, _ target: PeerDialTarget, from index: Int) {
        let callee = sidecars.firstIndex {
            !$0.isDead && $0.answers(to: target.staticKey, at: now.wall)
        }
        if let callee, hung.contains(callee) {
            return after(Limits.handshakeTimeout) {
                $0.hand(.linkClosed(link, .sessionLost, detail: "no handshake"), to: index)
            }
        }
        let isCut = callee.map { partitioned.contains([index, $0]) } ?? true
        let relay = callee.flatMap { callee in
            target.relays.first { relays[$0]?.isSuperset(of: [index, callee]) == true }
        }
        guard let callee, !isCut || relay != nil else {
            return after(delay()) {
                $0.hand(.linkClosed(link, .unreachable, detail: "no answer"), to: index)
            }
        }
        let accepted = LinkID(number: LinkID.firstAccepted.number + random.next() % 1_000_000_000)
        let hash = random.bytes(32)
        let way = isCut ? relay : nil
        sidecars[index].links[link] = LinkEnd(
            sidecar: callee, link: accepted, hash: hash, isInitiator: true, relay: way)
        sidecars[callee].links[accepted] = LinkEnd(
            sidecar: index, link: link, hash: hash, isInitiator: false, relay: way)
        for (from, id) in [(index, link), (callee, accepted)] {
            after(way == nil ? delay() : target.relayTimeout + delay()) { world in
                guard let end = world.sidecars[from].links[id] else { return }
                world.sidecars[from].links[id]?.isEstablished = true
                world.hand(
                    .linkEstablished(
                        id, world.peer(end.sidecar, from: end, id, isInitiator: end.isInitiator),
                        way == nil ? .direct : .relayed),
                    to: from)
                world.flushEarly(id, of: from)
            }
        }
    }

    /// `index` as its peer sees it.
    func peer(_ index: Int, from end: LinkEnd, _ link: LinkID, isInitiator: Bool? = nil) -> SessionPeer {
        let credential = sidecars[index].credential!
        // The peer names no bundle that the other end knows, so that it verifies the chain itself.
        return SessionPeer(
            CertificateChain(leaf: credential.certificate, issuer: credential.chain[0]),
            validUntil: credential.validUntil, bundle: 0, handshakeHash: end.hash,
            isInitiator: isInitiator ?? !end.isInitiator)
    }

    private func closeLink(_ link: LinkID, _ reason: CloseReason, of index: Int) {
        guard let end = sidecars[index].links.removeValue(forKey: link) else { return }
        note(index, "close link \(reason.name)")
        if end.isDead { return }
        after(arrival(of: link, from: index, end)) { $0.peerClosed(end, from: index) }
    }

    /// Whether what `index` sends to this end doesn't arrive.
    private func isCut(_ index: Int, from end: LinkEnd) -> Bool {
        if let relay = end.relay { return relays[relay]?.isSuperset(of: [index, end.sidecar]) != true }
        return partitioned.contains([index, end.sidecar])
    }

    /// A peer that is cut off learns of the close after the partition.
    private func peerClosed(_ end: LinkEnd, from index: Int) {
        guard !isCut(index, from: end) else {
            return after(.seconds(1)) { $0.peerClosed(end, from: index) }
        }
        guard sidecars[end.sidecar].links.removeValue(forKey: end.link) != nil else { return }
        hand(.linkClosed(end.link, .sessionLost, detail: "closed by peer"), to: end.sidecar)
    }

    /// Breaks every session between two sidecars, as a lost connection does.
    package func breakLinks(between first: Int, and second: Int) {
        for (link, end) in sidecars[first].links where end.sidecar == second {
            sidecars[first].links[link] = nil
            sidecars[second].links[end.link] = nil
            hand(.linkClosed(link, .sessionLost, detail: "broken"), to: first)
            hand(.linkClosed(end.link, .sessionLost, detail: "broken"), to: second)
        }
    }

    package func close(port: ServicePort, of index: Int) { sidecars[index].closedPorts.insert(port) }
    /// Marks a port as not yet open, so that deliveries wait for it.
    package func starting(port: ServicePort, of index: Int) { sidecars[index].startingPorts.insert(port) }
    package func open(port: ServicePort, of index: Int) {
        sidecars[index].closedPorts.remove(port)
        sidecars[index].startingPorts.remove(port)
    }

    /// The process is gone: nobody hears from it again, and its links break.
    package func kill(_ index: Int) {
        announcements = announcements.mapValues { $0.filter { $0.key != index } }
        reset(index)
    }

    /// Resets the sidecar's host, so that its announcements get no tombstones.
    package func reset(_ index: Int) {
        sidecars[index].isDead = true
        for (_, end) in sidecars[index].links {
            sidecars[end.sidecar].links[end.link] = nil
            hand(.linkClosed(end.link, .sessionLost, detail: "reset"), to: end.sidecar)
        }
        sidecars[index].links = [:]
    }

    /// Frames of one direction of a link keep their order.
    private func arrival(of link: LinkID, from index: Int, _ end: LinkEnd) -> MonotonicTime.Duration {
        let earliest = sidecars[index].lastArrival[link] ?? now.monotonic
        let time = max(now.monotonic + delay(), earliest + MonotonicTime.Duration(nanoseconds: 1))
        sidecars[index].lastArrival[link] = time
        return time - now.monotonic
    }

    private func send(_ frame: ControlFrame, on link: LinkID, from index: Int) {
        let frame = early.contains(index) ? frame.asBefore : frame
        transmit(on: link, from: index) { world, end in world.receive(frame, on: end.link, at: end.sidecar) }
    }

    func transmit(
        on link: LinkID, from index: Int, _ action: @escaping (World, LinkEnd) -> Void
    ) {
        guard let end = sidecars[index].links[link] else { return }
        after(arrival(of: link, from: index, end)) { world in
            guard !world.isCut(index, from: end), world.sidecars[index].links[link]?.isDead != true,
                world.network.isOpen(SimulatedNetwork.Route(from: index, to: end.sidecar)),
                let there = world.sidecars[end.sidecar].links[end.link]
            else { return }
            if there.isEstablished {
                action(world, end)
            } else {
                world.sidecars[end.sidecar].early[end.link, default: []].append { action($0, end) }
            }
        }
    }

    private func flushEarly(_ link: LinkID, of index: Int) {
        for action in sidecars[index].early.removeValue(forKey: link) ?? [] { action(self) }
    }

    private func receive(_ frame: ControlFrame, on link: LinkID, at index: Int) {
        let frame = early.contains(index) ? frame.asBefore : frame
        if case .reset(let stream, let reason) = frame,
            let flow = sidecars[index].flows.first(where: {
                $0.value.link == link && $0.value.stream == stream
            })
        {
            sidecars[index].flows[flow.key] = nil
            // The shell doesn't end what it hasn't joined: the core hears of the reset.
            return hand(flow.value.isOffered ? .frame(link, frame) : .flowEnded(flow.key, reason), to: index)
        }
        hand(.frame(link, frame), to: index)
    }
}
