import Primitives

@testable import Identity
@testable import SidecarLogic
@testable import SidecarProtocol
@testable import Workloads

/// Sidecar cores of several pools, with real sessions between them. The network plays their nodes and programs.
final class PoolNetwork {
    final class Sidecar {
        let pool: TestPool
        let source: CredentialSource
        var core: SidecarCore
        var effects: [SidecarCore.Effect] = []
        var sessions: [LinkID: (pair: SessionPair, end: Int)] = [:]
        fileprivate var announcements: [[UInt8]] = []

        fileprivate init(_ pool: TestPool, _ credential: Credential, _ core: SidecarCore) {
            (self.pool, source, self.core) = (pool, CredentialSource(credential), core)
        }

        var credential: Credential { source.current }
        var openFlowCount: Int { core.flows.values.count { $0.phase == .open } }
        var records: [FlowRecord] {
            effects.compactMap { if case .record(let record) = $0 { record } else { nil } }
        }
        var dials: [PeerDialTarget] {
            effects.compactMap { if case .dial(_, let target) = $0 { target } else { nil } }
        }
        /// The addresses from which the program has seen connections.
        var deliveries: [IPAddress] {
            effects.compactMap {
                if case .deliver(_, let source, _, _, _) = $0 { source.address } else { nil }
            }
        }
    }

    static let start = Now(monotonic: MonotonicTime(nanoseconds: 1_000_000_000), wall: TestPool.now)
    static let port = ServicePort(80, .tcp)

    private(set) var now: Now = PoolNetwork.start
    private var sidecars: [Sidecar] = []
    private var inputs: [(Sidecar, SidecarCore.Input)] = []
    private var lastNumber: UInt64 = 0

    /// Returns a public address. Nothing is sent to it.
    static func endpoint(_ number: UInt8) -> Endpoint {
        Endpoint(IPAddress(v4: 0xCB00_7100 + UInt32(number)), 7_400)
    }

    private func nextNumber() -> UInt64 {
        lastNumber += 1
        return lastNumber
    }

    // MARK: Actions

    @discardableResult
    func start(
        _ name: String, in pool: TestPool, calls: [String] = [], accepts: [String] = [],
        isGuest: Bool = false,
        number: UInt16? = nil, foreignAddresses: [UInt8]? = nil,
        _ change: (inout WorkloadConfiguration) throws -> Void = { _ in }
    ) throws -> Sidecar {
        var configuration = WorkloadConfiguration(workload: peer(name).nameInPool)
        configuration.serves = [Self.port]
        configuration.calls = try calls.map {
            try .init(parsing: $0 + ":80", namespace: "", trustDomain: nil)
        }
        configuration.accepts = try accepts.map { try .init(parsing: $0, namespace: "", trustDomain: nil) }
        try change(&configuration)
        let credential: Credential = try pool.credential(
            name, number: number ?? UInt16(sidecars.count + 1), isGuest: isGuest)
        let core = SidecarCore(
            configuration: configuration, instance: credential.certificate.instance!, incarnation: 1,
            addresses: nil, now: now)
        let sidecar = Sidecar(pool, credential, core)
        sidecar.core.restoreForeignAddresses(foreignAddresses)
        sidecars.append(sidecar)
        submit(
            [
                .credential(credential), .policy(pool.policies[0].encoded), .seesRefusedDials,
                .listening([Self.endpoint(UInt8(sidecars.count))]), .nodeConnected,
            ], to: sidecar)
        return sidecar
    }

    /// Signs a policy, and gives it to the pool's own sidecars.
    func changePolicy(of pool: TestPool, _ change: (inout PolicyDocument) -> Void) throws {
        try pool.changePolicy(change)
        for sidecar in sidecars where sidecar.pool === pool {
            submit([.policy(pool.policies[0].encoded)], to: sidecar)
        }
    }

    /// Lets the nodes of `pool` hear of `other`, and offer the documents to their sidecars.
    func spread(from other: TestPool, to pool: TestPool) throws {
        try pool.hear(other)
        for sidecar in sidecars where sidecar.pool === pool {
            answer(PoolMessage(pool.records[other.name]!.link.id, .follow), of: sidecar)
        }
        run()
    }

    /// Returns the answer to a DNS query; nil while the sidecar holds the query.
    func ask(_ name: String, kind: NameServiceQuery.Kind = .a, at sidecar: Sidecar) -> NameServiceAnswer? {
        let query = DNSQueryID(number: nextNumber())
        submit([.nameQuery(query, NameServiceQuery(kind: kind, name: name))], to: sidecar)
        for case .answer(query, let answer) in sidecar.effects { return answer }
        return nil
    }

    /// Connects the caller's program to the address of `callee`.
    func call(_ callee: String, from caller: Sidecar) {
        let address: UInt32 = caller.core.addresses!.address(of: peer(callee))!
        let source = Endpoint(caller.core.ownAddress!, 40_000)
        let flow = FlowHandle(number: nextNumber())
        submit(
            [
                .wanted(peer(callee)),
                .workloadDialled(
                    flow, source: source, destination: Endpoint(IPAddress(v4: address), 80), .tcp),
            ],
            to: caller)
    }

    /// Dials a sidecar without a core, as a hostile peer does. The caller is end 0 of the result.
    @discardableResult
    func connect(_ credential: Credential, to callee: Sidecar) throws -> SessionPair {
        var target = PeerDialTarget(
            endpoints: [], staticKey: callee.credential.staticKey.publicKey,
            workload: callee.core.configuration.workload,
            topic: TopicID([UInt8](repeating: 3, count: 16))!, versions: 1...1)
        target.link = try callee.pool.record(of: callee.pool, id: 9).link
        let pools = LinkedPoolBundles()
        pools.bundles[callee.pool.name] = callee.pool.bundle
        let pair: SessionPair = try connect(credential, pools: pools, target: target, callee: callee)
        run()
        send([.head(callee.pool.store.head)], on: pair)
        return pair
    }

    func send(_ frames: [ControlFrame], on pair: SessionPair) {
        for frame in frames where pair.ends[0].isEstablished { pair.ends[0].session.send(frame) }
        run()
    }

    func open(_ request: FlowOpenRequest = webOpen, on pair: SessionPair) {
        _ = pair.ends[0].session.openStream(request, permit: allowed())
        run()
    }

    func advance(_ duration: MonotonicTime.Duration) {
        now = Now(monotonic: now.monotonic + duration, wall: now.wall + duration)
        inputs += sidecars.map { ($0, .deadline) }
        run()
    }

    func submit(_ batch: [SidecarCore.Input], to sidecar: Sidecar) {
        for input in batch {
            inputs.append((sidecar, input))
            run()
        }
    }

    // MARK: Delivery

    func run() {
        repeat {
            while !inputs.isEmpty {
                let (sidecar, input) = inputs.removeFirst()
                var effects: [SidecarCore.Effect] = []
                sidecar.core.handle(input, at: now, effects: &effects)
                sidecar.effects += effects
                for effect in effects { carryOut(effect, of: sidecar) }
            }
            for sidecar in sidecars {
                for link in sidecar.sessions.keys.sorted() { readSession(link, of: sidecar) }
            }
        } while !inputs.isEmpty
    }

    private func connect(
        _ credential: Credential, pools: LinkedPoolBundles, target: PeerDialTarget, callee: Sidecar
    ) throws
        -> SessionPair
    {
        let keys = TestEphemerals(UInt8(truncatingIfNeeded: nextNumber() * 7))
        let dialler = try Session(
            dialling: target, credential: credential, pools: pools, makeEphemeral: keys.next, at: now)
        let pair = SessionPair(dialler, accepting: callee.source, at: now)
        callee.sessions[LinkID(number: LinkID.firstAccepted.number + nextNumber())] = (pair, 1)
        return pair
    }

    private func readSession(_ link: LinkID, of sidecar: Sidecar) {
        guard let (pair, end) = sidecar.sessions[link] else { return }
        pair.now = now
        pair.pump()
        for event in pair.ends[end].events {
            switch event {
            case .established(let peer): inputs.append((sidecar, .linkEstablished(link, peer)))
            case .renewed(let peer): inputs.append((sidecar, .linkRenewed(link, peer)))
            case .control(.open(let stream, let open)):
                inputs.append((sidecar, .inboundOpen(FlowHandle(number: nextNumber()), link, stream, open)))
            case .control(let frame): inputs.append((sidecar, .frame(link, frame)))
            case .data, .datagram, .end, .credit, .cut, .answered: break
            }
        }
        pair.ends[end].events = []
        if pair.ends.contains(where: { $0.error != nil }) { close(pair, .untrusted) }
    }

    private func close(_ pair: SessionPair, _ reason: CloseReason) {
        for sidecar in sidecars {
            for (link, session) in sidecar.sessions where session.pair === pair {
                sidecar.sessions[link] = nil
                inputs.append((sidecar, .linkClosed(link, reason, detail: "")))
            }
        }
    }

    private func carryOut(_ effect: SidecarCore.Effect, of sidecar: Sidecar) {
        func session(_ link: LinkID) -> Session? {
            sidecar.sessions[link].map { $0.pair.ends[$0.end].session }
        }
        switch effect {
        case .register(let announcements, _, _): sidecar.announcements = announcements
        case .subscribe:
            for other in sidecars where other.pool === sidecar.pool {
                let chain: [[UInt8]] = [
                    other.credential.certificate.encoded, other.credential.chain[0].encoded,
                ]
                inputs += other.announcements.map { (sidecar, .announcement($0, certificates: chain)) }
            }
        case .tellNodeOfPool(let message): answer(message, of: sidecar)
        case .trustPool(let pool, let bundle): sidecar.source.pools.bundles[pool] = bundle
        case .dial(let link, let target):
            guard
                let callee = sidecars.first(where: { $0.credential.staticKey.publicKey == target.staticKey }),
                let pair = try? connect(
                    sidecar.credential, pools: sidecar.source.pools, target: target, callee: callee)
            else { return }
            sidecar.sessions[link] = (pair, 0)
        case .closeLink(let link, let reason):
            if let pair = sidecar.sessions[link]?.pair { close(pair, reason) }
        case .send(let link, .reset(let stream, let reason)): session(link)?.resetStream(stream, reason)
        case .send(let link, let frame): session(link)?.send(frame)
        case .openStream(let flow, let link, let open, let permit),
            .offerStream(let flow, let link, let open, let permit):
            if let stream = session(link)?.openStream(open, permit: permit) {
                inputs.append((sidecar, .streamOpened(flow, stream)))
            }
        case .deliver(let flow, _, _, _, _), .deliverClient(let flow, _, _, _):
            inputs.append((sidecar, .delivered(flow)))
        default: break
        }
    }

    /// Answers as a node does, except that the sidecar gets every announcement of the service, and so must check each.
    private func answer(_ message: PoolMessage, of sidecar: Sidecar) {
        guard let record = sidecar.pool.records.values.first(where: { $0.link.id == message.link }) else {
            return
        }
        var replies: [PoolMessage.Body] = []
        switch message.body {
        case .follow:
            replies = PoolMessage.offers(of: record.trust.documents) + [.detours([Self.endpoint(200)])]
        case .request(let ids):
            replies = record.trust.documents.first { $0.id == ids[0] }?.document.parts ?? [.missing]
        case .subscribe(let name):
            for other in sidecars
            where other.pool.name == record.link.pool && other.core.configuration.workload == name {
                let (leaf, issuer) = (other.credential.certificate.encoded, other.credential.chain[0].encoded)
                replies += other.announcements.flatMap {
                    PoolDocument(
                        .instance, CertifiedMessage(leaf: leaf, issuer: issuer, message: $0).encoded()
                    ).parts
                }
            }
        default: break
        }
        inputs += replies.map { (sidecar, .nodePool(PoolMessage(message.link, $0))) }
    }
}
