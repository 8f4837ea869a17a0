// Messages between sidecars (or the operator's command) and mesh-node, over the node's unix socket: canonical CBOR,
// each message behind a length of 4 bytes, big-endian.
//
// A message is an array of its kind and its fields. A reader takes the fields that it knows and leaves
// those that a later version put behind them; a kind that it doesn't know is `unknown`, to be skipped.

import Identity
import Overlay
import Primitives
import Workloads

/// From a sidecar, or from `mesh`, to the node.
package enum ClientMessage: Hashable, Sendable {
    /// The first message of a sidecar.
    case register(NodeRegistration)
    /// The same again, with the next sequence.
    case renew(NodeRegistration)
    case subscribe(TopicID)
    case unsubscribe(TopicID)
    /// `Certificate.hash` of a leaf.
    case certificateRequest(hash: [UInt8])
    /// The instance ends now: publish this tombstone.
    case withdraw(tombstone: [UInt8])
    /// `mesh node stop`.
    case stop
    case status
    /// `mesh node reload`: take the config file over. Answered by `status`, or `refused`.
    case reload
    /// About the signed policy: its head, a request for it, a part of it, a beacon.
    case policy(PolicyMessage)
    /// `mesh invite`: a host that knows the secret may ask to join, for a while. Answered by `status`, or `refused`.
    case invite(InvitationSecret, for: MonotonicTime.Duration)
    /// `mesh hosts`.
    case hosts
    /// A callee that can't be connected to is asked to call back.
    case call(CallRoute)
    /// From the runner: this host's zone by its labels; nil where they name none.
    case zone(Zone?)
    /// `mesh invite --guests`. Answered like `invite`.
    case inviteGuests(InvitationSecret, addresses: [JoinToken.Address] = [])
    /// `mesh hosts --guests`: asks for the guests whose key IDs follow this one.
    case guests(after: [UInt8])
    case unknown(kind: UInt64)
}

/// From the node to a client.
package enum NodeMessage: Hashable, Sendable {
    /// The announcement's own bytes; its certificate is asked for by hash. Between nodes also for how long others have
    /// held it, which is subtracted from its time to live.
    case announcement([UInt8], age: MonotonicTime.Duration = .seconds(0))
    /// The chain that was asked for.
    case certificate(leaf: [UInt8], issuer: [UInt8])
    case tombstone([UInt8])
    /// The last message was not accepted; why.
    case refused(String)
    case status(NodeStatus)
    /// The same as a client's.
    case policy(PolicyMessage)
    case hosts([KnownHost])
    /// To sidecars: others reach them through this node, at these addresses, and through these relays; empty: no
    /// longer. And in which zone they are.
    case reachable([Endpoint], relays: [Endpoint] = [], zone: Zone? = nil)
    case reach(ReachMessage)
    /// Between nodes: "can you connect to this port of mine, at the address that I come from?", and the answer.
    case probe(port: UInt16)
    /// The answer may say where the asking host is seen.
    case probed(port: UInt16, isReached: Bool, seenAt: Endpoint? = nil)
    /// Between nodes: a `TrustRequest` of an issuer that the root has signed before, and its next certificate.
    case renewal(request: [UInt8])
    case renewed(certificate: [UInt8])
    /// Between nodes: updates are offered by id, requested, and compared.
    case overlay(OverlayMessage)
    /// Between nodes: a `ManagerStatement`.
    case manager(statement: [UInt8])
    /// This node's trust bundle has got this number. A sidecar with an older one renews its certificate. A neighbour
    /// tells again what this node may have refused.
    case trust(sequence: UInt64)
    /// Between nodes: the sender's time, so that clocks that differ can be named.
    case clock(WallTime)
    case guest(GuestMessage)
    case unknown(kind: UInt64)
}

/// The certificates, announcements and tombstone that a sidecar registers with its node.
package struct NodeRegistration: Hashable, Sendable {
    /// Empty for an instance that doesn't serve.
    package var announcements: [[UInt8]]
    package var leaf: [UInt8]
    package var issuer: [UInt8]
    /// Published when the sidecar's process ends.
    package var tombstone: [UInt8]
    package var instanceDirectory: String
    package var launcherProcessID: Int32

    package init(
        announcements: [[UInt8]], leaf: [UInt8], issuer: [UInt8], tombstone: [UInt8],
        instanceDirectory: String, launcherProcessID: Int32
    ) {
        self.announcements = announcements
        self.leaf = leaf
        self.issuer = issuer
        self.tombstone = tombstone
        self.instanceDirectory = instanceDirectory
        self.launcherProcessID = launcherProcessID
    }
}

package struct NodeStatus: Hashable, Sendable {
    package var processID: Int32
    package var registrations: UInt64
    package var subscriptions: UInt64
    package var announcements: UInt64
    package var tombstones: UInt64
    package var certificates: UInt64
    /// Nodes of other hosts that are connected.
    package var neighbours: UInt64
    /// Why the node's own config file isn't in force; empty where it is, or where there is none.
    package var configurationProblem: String
    /// Whether other hosts could connect to this one, when they tried last; nil before one has.
    package var isReachable: Bool?
    /// The relays through which others reach this host's workloads, where they can't connect to it.
    package var relays: [Endpoint] = []
    /// Connections between other hosts that go through this one.
    package var relayed: UInt64 = 0
    /// Where others see this host, if not at an address of its own: it is behind a router.
    package var seenAt: Endpoint?
    /// Nil where this node doesn't look for others on the internet.
    package var internet: InternetSearchStatus?
    /// Hosts that are there, as others say, and that don't reach this one, nor it them.
    package var unlinked: [String] = []

    package init(
        processID: Int32, registrations: UInt64, subscriptions: UInt64, announcements: UInt64,
        tombstones: UInt64, certificates: UInt64, neighbours: UInt64 = 0,
        configurationProblem: String = "", isReachable: Bool? = nil
    ) {
        self.isReachable = isReachable
        self.processID = processID
        self.registrations = registrations
        self.subscriptions = subscriptions
        self.announcements = announcements
        self.tombstones = tombstones
        self.certificates = certificates
        self.neighbours = neighbours
        self.configurationProblem = configurationProblem
    }
}

extension NodeStatus {
    /// Empty if nothing is known.
    fileprivate var reach: [CBOR] {
        guard
            isReachable != nil || !relays.isEmpty || relayed > 0 || seenAt != nil || internet != nil
                || !unlinked.isEmpty
        else { return [] }
        let rest: [CBOR] = unlinked.isEmpty ? [] : [.texts(unlinked)]
        return [
            isReachable.map { .bool($0) } ?? .null, .byteStrings(relays.map(\.packed)),
            .unsigned(relayed), .array(seenAt.map { [.bytes($0.packed)] } ?? []),
        ] + (internet.map { [$0.item] } ?? (rest.isEmpty ? [] : [.null])) + rest
    }
}

// MARK: - From a client

extension ClientMessage {
    package func encoded() -> [UInt8] {
        let items: [CBOR] =
            switch self {
            case .register(let registration): [.unsigned(1)] + registration.items
            case .renew(let registration): [.unsigned(2)] + registration.items
            case .subscribe(let topic): [.unsigned(3), .bytes(topic.bytes)]
            case .unsubscribe(let topic): [.unsigned(4), .bytes(topic.bytes)]
            case .certificateRequest(let hash): [.unsigned(5), .bytes(hash)]
            case .withdraw(let tombstone): [.unsigned(6), .bytes(tombstone)]
            case .stop: [.unsigned(7)]
            case .status: [.unsigned(8)]
            case .reload: [.unsigned(9)]
            case .policy(let message): [.unsigned(10), message.item]
            case .invite(let secret, let duration):
                [.unsigned(32), .bytes(secret.bytes), .unsigned(duration.milliseconds)]
            case .hosts: [.unsigned(33)]
            case .inviteGuests(let secret, let addresses):
                [.unsigned(36), .bytes(secret.bytes)]
                    + (addresses.isEmpty ? [] : [.array(addresses.map(\.item))])
            case .guests(let keyID): [.unsigned(37), .bytes(keyID)]
            case .call(let route): [.unsigned(34)] + route.items
            case .zone(let zone): [.unsigned(35), .text(zone?.name ?? "")]
            case .unknown(let kind): [.unsigned(kind)]
            }
        return CBOR.array(items).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.nodeMessage(bytes, of: "client's message")
        switch kind {
        case 1: self = .register(try NodeRegistration(fields))
        case 2: self = .renew(try NodeRegistration(fields))
        case 3: self = .subscribe(try fields.bytes(0, "topic", as: TopicID.init))
        case 4: self = .unsubscribe(try fields.bytes(0, "topic", as: TopicID.init))
        case 5: self = .certificateRequest(hash: try fields.bytes(0, "certificate hash", count: 32))
        case 6:
            self = .withdraw(
                tombstone: try fields.bytes(0, "tombstone", maximum: Limits.tombstoneBytesMaximum))
        case 7: self = .stop
        case 8: self = .status
        case 9: self = .reload
        case 10: self = .policy(try PolicyMessage(try fields.item(0, "policy message")))
        case 32:
            let secret = try fields.bytes(0, "secret", as: InvitationSecret.init)
            let life = min(try fields.unsigned(1, "life"), Limits.invitationLife.milliseconds)
            self = .invite(secret, for: .milliseconds(life))
        case 33: self = .hosts
        case 34: self = .call(try CallRoute(fields))
        case 35: self = .zone(Zone(try fields.text(0, "zone", maximum: Limits.zoneBytesMaximum)))
        case 36:
            self = try .inviteGuests(
                fields.bytes(0, "secret", as: InvitationSecret.init),
                addresses: fields.has(1)
                    ? fields.list(1, atMost: Limits.guestAddressesMaximum, as: JoinToken.Address.init) : [])
        case 37: self = .guests(after: try fields.bytes(0, "key ID", maximum: 16))
        default: self = .unknown(kind: kind)
        }
    }
}

extension NodeRegistration {
    fileprivate var items: [CBOR] {
        [
            .byteStrings(announcements), .bytes(leaf), .bytes(issuer), .bytes(tombstone),
            .text(instanceDirectory), .unsigned(UInt64(max(launcherProcessID, 0))),
        ]
    }

    fileprivate init(_ fields: CBORFields) throws(CBORError) {
        announcements = try fields.byteStrings(
            0, "announcements", count: Limits.registrationAnnouncementsMaximum,
            bytes: Limits.announcementBytesMaximum)
        leaf = try fields.bytes(1, "leaf", maximum: Limits.certificateBytesMaximum)
        issuer = try fields.bytes(2, "issuer", maximum: Limits.certificateBytesMaximum)
        tombstone = try fields.bytes(3, "tombstone", maximum: Limits.tombstoneBytesMaximum)
        instanceDirectory = try fields.text(4, "instance directory", maximum: Limits.pathBytesMaximum)
        launcherProcessID = try fields.integer(5, "process id")
    }
}

// MARK: - From the node

extension NodeMessage {
    package func encoded() -> [UInt8] {
        let items: [CBOR] =
            switch self {
            case .announcement(let bytes, let age):
                [.unsigned(1), .bytes(bytes)] + (age.milliseconds == 0 ? [] : [.unsigned(age.milliseconds)])
            case .certificate(let leaf, let issuer): [.unsigned(2), .bytes(leaf), .bytes(issuer)]
            case .tombstone(let bytes): [.unsigned(3), .bytes(bytes)]
            case .refused(let reason): [.unsigned(4), .text(reason)]
            case .status(let status):
                [.unsigned(5), .unsigned(UInt64(max(status.processID, 0)))]
                    + [
                        status.registrations, status.subscriptions, status.announcements,
                        status.tombstones, status.certificates, status.neighbours,
                    ].map { .unsigned($0) } + [.text(status.configurationProblem)]
                    + status.reach
            case .policy(let message): [.unsigned(6), message.item]
            case .hosts(let hosts): [.unsigned(32), .array(hosts.map(\.item))]
            case .reachable(let endpoints, let relays, let zone):
                [.unsigned(33), .byteStrings(endpoints.map(\.packed))]
                    + (relays.isEmpty && zone == nil ? [] : [.byteStrings(relays.map(\.packed))])
                    + (zone.map { [.text($0.name)] } ?? [])
            case .reach(let message): message.items
            case .guest(let message): message.items
            case .probe(let port): [.unsigned(34), .unsigned(UInt64(port))]
            case .probed(let port, let isReached, let seenAt):
                [.unsigned(35), .unsigned(UInt64(port)), .bool(isReached)]
                    + (seenAt.map { [.bytes($0.packed)] } ?? [])
            case .renewal(let request): [.unsigned(36), .bytes(request)]
            case .renewed(let certificate): [.unsigned(37), .bytes(certificate)]
            case .overlay(let message): [.unsigned(48)] + message.items
            case .manager(let statement): [.unsigned(50), .bytes(statement)]
            case .trust(let sequence): [.unsigned(51), .unsigned(sequence)]
            case .clock(let time): [.unsigned(90), time.item]
            case .unknown(let kind): [.unsigned(kind)]
            }
        return CBOR.array(items).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.nodeMessage(bytes, of: "node's message")
        switch kind {
        case 1:
            let age = fields.count > 1 ? try fields.unsigned(1, "announcement's age") : 0
            // No announcement lives longer, so the age can be capped.
            self = .announcement(
                try fields.bytes(0, "announcement", maximum: Limits.announcementBytesMaximum),
                age: .milliseconds(min(age, Limits.announcementLifeMaximum.milliseconds)))
        case 2:
            self = .certificate(
                leaf: try fields.bytes(0, "leaf", maximum: Limits.certificateBytesMaximum),
                issuer: try fields.bytes(1, "issuer", maximum: Limits.certificateBytesMaximum))
        case 3:
            self = .tombstone(try fields.bytes(0, "tombstone", maximum: Limits.tombstoneBytesMaximum))
        case 4: self = .refused(try fields.text(0, "reason", maximum: Limits.nodeFrameBytesMaximum))
        case 5:
            var status = NodeStatus(
                processID: try fields.integer(0, "process id"),
                registrations: try fields.unsigned(1, "registrations"),
                subscriptions: try fields.unsigned(2, "subscriptions"),
                announcements: try fields.unsigned(3, "announcements"),
                tombstones: try fields.unsigned(4, "tombstones"),
                certificates: try fields.unsigned(5, "certificates"),
                neighbours: try fields.unsigned(6, "neighbours"),
                configurationProblem: try fields.text(
                    7, "configuration problem", maximum: Limits.logLineBytesMaximum),
                isReachable: fields[8]?.asBool)
            if fields.count > 11 {
                status.relays = try fields.endpoints(9)
                status.relayed = try fields.unsigned(10, "relayed connections")
                status.seenAt = try fields.endpoints(11).first
            }
            status.internet = fields[12].flatMap(InternetSearchStatus.init)
            let names = fields[13]?.asArray?.prefix(Limits.hostsAllConnected) ?? []
            status.unlinked = names.compactMap(\.asText).filter { WorkloadName.isLabel($0) }
            self = .status(status)
        case 6: self = .policy(try PolicyMessage(try fields.item(0, "policy message")))
        case 32...37: self = try NodeMessage.ofHosts(kind, fields)
        case ReachMessage.kinds: self = .reach(try ReachMessage(kind, fields))
        case GuestMessage.kinds: self = .guest(try GuestMessage(kind, fields))
        case 48: self = .overlay(try OverlayMessage(fields.elements))
        case 50:
            self = .manager(
                statement: try fields.bytes(0, "statement", maximum: Limits.managerStatementBytesMaximum))
        case 51: self = .trust(sequence: try fields.unsigned(0, "number of the bundle"))
        case 90:
            self = .clock(
                WallTime(
                    milliseconds: Int64(min(try fields.unsigned(0, "time"), WallTime.millisecondsMaximum))))
        default: self = .unknown(kind: kind)
        }
    }

    private static func ofHosts(_ kind: UInt64, _ fields: CBORFields) throws(CBORError) -> NodeMessage {
        switch kind {
        case 32:
            return .hosts(
                try fields.array(0, "hosts", atMost: Limits.registeredHostsMaximum).map(KnownHost.init))
        case 33:
            return .reachable(
                try fields.endpoints(0),
                relays: fields.count > 1 ? try fields.endpoints(1) : [],
                zone: fields.count > 2
                    ? Zone(try fields.text(2, "zone", maximum: Limits.zoneBytesMaximum)) : nil)
        case 34: return .probe(port: try fields.port(0, "port"))
        case 35:
            let seenAt = fields[2]?.asBytes.flatMap(Endpoint.init(packed:))
            try fields.require(seenAt != nil || !fields.has(2), "endpoints")
            return try .probed(
                port: fields.port(0, "port"), isReached: fields.bool(1, "outcome"), seenAt: seenAt)
        case 36:
            return .renewal(
                request: try fields.bytes(0, "trust request", maximum: Limits.certificateBytesMaximum))
        default:
            return .renewed(
                certificate: try fields.bytes(0, "certificate", maximum: Limits.certificateBytesMaximum))
        }
    }
}

extension CBORFields {
    /// Reads a message of a node or its issuer, which fits into one frame.
    package static func nodeMessage(_ bytes: [UInt8], of structure: String) throws(CBORError) -> (
        kind: UInt64, fields: CBORFields
    ) {
        try message(bytes, of: structure, maximum: Limits.nodeFrameBytesMaximum)
    }
}
