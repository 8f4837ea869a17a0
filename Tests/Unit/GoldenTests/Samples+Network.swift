// The node's messages and files, and the structures in sessions.

import Overlay
import Primitives

@testable import Identity
@testable import NodeLogic
@testable import Rendezvous
@testable import SidecarProtocol
@testable import Workloads

extension Samples {
    private var knownHost: KnownHost { KnownHost(name: "b", issuerKeyID: filled(1, 16), at: given.time) }

    mutating func addNodeMessages() throws {
        let given = given
        let number = CallbackID(filled(1, 16))!
        let route = ForwardedCallbackRequest(
            number: number, callee: given.instance, issuerKeyID: filled(2, 16), sealed: [3], hops: 1)
        let registration = NodeRegistration(
            announcements: [[1]], leaf: [2], issuer: [3], tombstone: [4], instanceDirectory: "/run/i",
            launcherProcessID: 5)
        let requests: [ClientMessage] = [
            .register(registration), .renew(registration), .subscribe(given.topic), .unsubscribe(given.topic),
            .certificateRequest(hash: filled(1)), .withdraw(tombstone: [1]), .stop, .status, .reload,
            .policy(.beacon([1])), .invite(given.secret, for: .seconds(60)), .hosts, .call(route), .zone(nil),
            .zone(Zone("east")), .unknown(kind: 999),
        ]
        try add("client-message", requests)
        let reach: [ReachabilityMessage] = [
            .request(route), .requested(sealed: [1], issuerKeyID: filled(2, 16), endpoints: [given.endpoint]),
            .relayMe(
                [RelayedCalleeIdentifiers(topic: given.topic, tagKey: filled(1), instance: given.instance)],
                isAll: true),
            .relays(true), .waits(number, for: given.instance), .fetch(number, at: [given.endpoint]),
            .detours([given.relay], isOpen: true),
        ]
        try add("reach-message", reach.map(NodeMessage.reach))
        let gossip: [GossipControlMessage] = [
            .have([1]), .want([2]), .lack([3]), .slower, .sums(Array(0..<UInt64(Limits.inventoryParts))),
            .holds([4], parts: 5), .later(kind: 999),
        ]
        try add("overlay-message", gossip.map(NodeMessage.overlay))
        try add(
            "call-request",
            [
                CallbackRequest(
                    number: number, callee: given.instance, endpoints: [given.endpoint], time: given.time)
            ],
            write: {
                try $0.signAndEncrypt(
                    to: given.staticKey.publicKey, by: given.credential,
                    ephemeral: X25519KeyPair(secret: filled(1)))
            },
            read: {
                try CallbackRequest.decryptAndVerify(
                    $0, by: [given.staticKey], trusting: given.bundle, at: given.time
                )
                .0
            })
        let nodes = [
            DHTEndpoint(compact: [127, 0, 0, 1, 0, 80])!, DHTEndpoint(compact: filled(0, 15) + [1, 0, 81])!,
        ]
        let key = DHTKey(filled(1, 20))!
        try add(
            "rendezvous-order",
            [DHTProcessRequest.begin(at: nodes), .search(key, port: nil), .search(key, port: 2)])
        try add(
            "rendezvous-report",
            [
                DHTProcessReport.found(nodes, under: key), .ended(key, .init(asked: 3, answered: 2, kept: 1)),
                .knows(nodes, count: 4),
            ])
    }

    mutating func addNodeAnswers() throws {
        let given = given
        let status = NodeStatus(
            processID: 1, registrations: 2, subscriptions: 3, announcements: 4, tombstones: 5,
            certificates: 6, neighbours: 7, configurationProblem: "none")
        let statuses = bareAndFull(status) {
            $0.isReachable = true
            $0.relays = [given.relay]
            $0.relayed = 8
            $0.seenAt = given.endpoint
            $0.unlinked = ["b"]
            $0.internet = with(DHTSearchStatus()) {
                $0.problem = "slow"
                $0.searches = 1
                $0.answered = 2
                $0.kept = 3
                $0.found = 4
                $0.met = 5
            }
        }
        let hosts = bareAndFull(knownHost) {
            $0.endpoints = [given.endpoint]
            $0.version = "0.2.0"
            $0.lastSeen = given.later
            $0.isHere = true
            $0.keyIDs = [filled(2, 16)]
            $0.clockAhead = 30
        }
        let messages: [NodeMessage] = [
            .announcement([1]), .announcement([1], age: .seconds(2)), .certificate(leaf: [1], issuer: [2]),
            .tombstone([1]), .refused("no"), .status(statuses[0]), .status(statuses[1]),
            .policy(.beacon([1])), .hosts(hosts), .reachable([given.endpoint]),
            .reachable([given.endpoint], relays: [given.relay], zone: Zone("east")), .probe(port: 1),
            .probed(port: 1, isReached: false), .probed(port: 1, isReached: true, seenAt: given.endpoint),
            .renewal(request: [1]), .renewed(certificate: [1]), .manager(statement: [1]), .trust(sequence: 1),
            .clock(given.time), .unknown(kind: 999),
        ]
        try add("node-message", messages)
    }

    mutating func addNodeFiles() throws {
        let given = given
        try add(
            "node-config",
            [
                NodeConfiguration(),
                NodeConfiguration(
                    listen: ["l"], advertise: ["a"], seeds: ["s"], discover: ["lan"], relay: ["off"],
                    bootstrap: ["b"], zone: ["east"]),
            ])
        let hosts = bareAndFull(knownHost) {
            $0.names = [.everything]
            $0.readsSealedOrders = true
        }
        try add(
            "known-hosts",
            hosts.map { host in with(KnownHosts(domain: given.bundle.id)) { _ = $0.recordHostSeen(host) } },
            by: \.hosts,
            write: { $0.encoded() }, read: KnownHosts.init(canonical:))
        let memories = bareAndFull(
            ExitedInstanceRecord(
                given.instance, .init(incarnation: 1, until: given.now.monotonic), at: given.now)
        ) {
            $0.tombstone = .init(bytes: [1], leaf: [2], issuer: [3])
        }
        try add(
            "saved-memory", memories, write: { $0.encoded() },
            read: { try ExitedInstanceRecord.decodeList($0).memories.first })
        let addresses = bareAndFull(VirtualAddressTable(domain: given.bundle.id, own: given.web)) {
            _ = $0.assignAddress(to: given.database)
            _ = $0.assignAddress(to: given.database, version: VersionPrefix("1")!)
        }
        try add(
            "virtual-addresses", addresses, by: { $0.address(of: given.database) }, write: { $0.encoded() },
            read: VirtualAddressTable.init(canonical:))
    }

    mutating func addSessions() throws {
        let given = given
        let announcement = Announcement(
            topic: given.topic, certificate: given.leaf, incarnation: 1, sequence: 2, timeToLive: .seconds(3),
            endpoints: [given.endpoint], versions: 1...2)
        let announcements = bareAndFull(announcement) {
            $0.capabilities = 4
            $0.load = 5
            $0.extensions = ["x": [6]]
        }
        try add(
            "announcement", announcements, by: \.endpoints, write: { try $0.signed(by: given.leafKey) },
            read: Announcement.init(canonical:))
        try add(
            "tombstone", [Tombstone(certificate: given.leaf, incarnation: 1, sequence: 2)], by: \.sequence,
            write: { $0.signed(by: given.leafKey) }, read: Tombstone.init(canonical:))
        try add(
            "lan-announcement", [LANAnnouncement(announcement: [1], chain: given.chain)],
            write: {
                $0.encryptedDatagram(key: given.discoveryKey, salt: filled(1, LANAnnouncement.saltBytes))
            },
            read: { LANAnnouncement(opening: $0, under: given.discoveryKey) })
        let proofs = bareAndFull(PeerIdentityProof(given.credential, versions: 1...2)) {
            $0.ciphers = OptionalRecordCiphers(rawValue: 1)
            $0.encapsulation = [2]
            $0.statements = [[3]]
            $0.time = given.time
        }
        try add("peer-proof", proofs, by: \.time, write: \.encoded, read: PeerIdentityProof.init(parsing:))
        let verdicts = bareAndFull(PortAccessDecisions(head: given.head, decisionEpoch: 1, ports: [])) {
            $0.ports = bareAndFull(.init(port: ServicePort(80, .tcp), verdict: .allow, rule: "r")) {
                $0.isStarting = true
            }
            $0.load = InstanceLoad(flows: 2, caller: 3)
            $0.question = 4
        }
        try addFrames("verdicts", .verdicts, verdicts.map(ControlFrame.verdicts))
        let inspected = with(verdicts[0]) {
            $0.ports = [.init(port: ServicePort(80, .tcp), verdict: .allow, rule: "r", http: .grpc)]
        }
        try addFrames("verdicts-with-http", .verdicts, [.verdicts(inspected)])
        let knowing = with(inspected) { $0.ports[0].knowsOrigins = true }
        try addFrames(
            "verdicts-with-origins", .verdicts,
            [knowing, with(knowing) { $0.ports[0].balancesByConnection = true }].map(ControlFrame.verdicts))
        try addFrames(
            "calls", .calls,
            [.calls(.anyPort), .calls(.ports([80])), .ask(.anyPort, 1), .ask(.ports([80]), 1)])
        try addFrames("bundle-number", .bundle, [.bundle(3)])
        try addFrames(
            "instance", .instance,
            [
                .instance(
                    InstanceAddressAndDNSInfo(
                        InstanceAddressHashInput(label: "2", salt: 1), listNames: ["all"]))
            ])
    }

    private mutating func addFrames(_ format: String, _ type: FrameType, _ frames: [ControlFrame]) throws {
        let header = with(PendingFrames()) { $0.append(type, StreamID(number: 0)) }.bytes.count
        try add(
            format, frames, write: { Array(with(PendingFrames(), $0.encode).bytes.dropFirst(header)) },
            read: { try $0.withUnsafeBytes { try ControlFrame.decode(type, StreamID(number: 0), $0) } })
    }
}

extension ClientMessage: CanonicalFormat {}
extension NodeMessage: CanonicalFormat {}
extension DHTProcessRequest: CanonicalFormat {}
extension DHTProcessReport: CanonicalFormat {}
extension NodeConfiguration: CanonicalFormat {}
