// Messages between mesh-node and its clients (sidecars and the `mesh` command), over the node's Unix socket. Each is canonical
// CBOR with a 4-byte big-endian length prefix.
//
// A message is an array of its kind and its fields. A reader ignores trailing fields that a later version has added, and decodes
// an unrecognized kind as `unknown`, which is skipped.

import Identity
import Overlay
import Primitives
import Workloads

/// A message to the node from a sidecar or the `mesh` command.
package enum ClientMessage: Hashable, Sendable {
    /// Registers a sidecar. This is its first message.
    case register(NodeRegistration)
    /// A sidecar registers with the node again, using the next sequence number.
    case renew(NodeRegistration)
    case subscribe(TopicID)
    case unsubscribe(TopicID)
    /// Requests the certificate chain of the leaf with this `Certificate.hash`.
    case certificateRequest(hash: [UInt8])
    /// Asks the node to publish this tombstone, which cancels the announcements of an instance that is exiting.
    case withdraw(tombstone: [UInt8])
    /// Stops the node, for `mesh node stop`.
    case stop
    case status
    /// Reloads the config file, for `mesh node reload`. The reply is `status` or `refused`.
    case reload
    /// A message about the signed policy: its version, a request for it, a part of it, or a signed policy heartbeat.
    case policy(PolicyMessage)
    /// Opens an invitation, for `mesh invite`: during the given time, hosts that know the secret may ask to join. The reply is
    /// `status` or `refused`.
    case invite(InvitationSecret, for: MonotonicTime.Duration)
    /// Requests the list of known hosts, for `mesh hosts`.
    case hosts
    /// Asks the node to forward a request to a sidecar that can't be reached directly. The request tells that sidecar to connect back.
    case call(ForwardedCallbackRequest)
    /// From the runner: the zone named by this host's labels, or nil if they name none.
    case zone(Zone?)
    /// Registers the secret with which containers can join the domain without being hosts, for `mesh invite --guests`. The reply
    /// is `status` or `refused`.
    case inviteGuests(InvitationSecret, addresses: [JoinToken.Address] = [])
    /// Requests a page of the list of containers that joined without being hosts, for `mesh hosts --guests`. The page starts
    /// after the given key ID.
    case guests(after: [UInt8])
    /// A sidecar's message about a linked pool.
    case pool(PoolMessage)
    /// Asks the node to pass the connections that present this secret to the client's process, for `mesh pool invite`. The reply is
    /// `status` or `refused`.
    case awaitLink(InvitationSecret)
    case unknown(kind: UInt64)
}

/// A message from the node to a client or to another node.
package enum NodeMessage: Hashable, Sendable {
    /// An announcement, in the bytes that its author signed. The certificate travels separately, and can be requested by hash.
    /// Between nodes, `age` is how long other nodes have held the announcement, and is subtracted from the announcement's time to
    /// live.
    case announcement([UInt8], age: MonotonicTime.Duration = .seconds(0))
    /// A certificate chain that was requested by hash, or that a node sends ahead of an announcement or tombstone.
    case certificate(leaf: [UInt8], issuer: [UInt8])
    case tombstone([UInt8])
    /// The last message was rejected, for the given reason.
    case refused(String)
    case status(NodeStatus)
    /// A message about the signed policy: its version, a request for it, a part of it, or a signed policy heartbeat.
    case policy(PolicyMessage)
    case hosts([KnownHost])
    /// To sidecars: the node's endpoints, the relays through which other hosts reach those endpoints, and the host's zone. An
    /// empty list withdraws the list that was sent before.
    case reachable([Endpoint], relays: [Endpoint] = [], zone: Zone? = nil)
    case reach(ReachabilityMessage)
    /// Between nodes: asks the receiver to test whether it can connect to this port at the sender's source address.
    case probe(port: UInt16)
    /// The answer to `probe`: whether the test connection succeeded. `seenAt`, if present, is the address and port at which the
    /// answering node sees the asking node.
    case probed(port: UInt16, isReached: Bool, seenAt: Endpoint? = nil)
    /// Between nodes: an encoded `IssuerCertificateRequest` or `PolicyOrOperatorKeyRequest`, with which a host asks for a
    /// certificate or offers a root key. The reply, if any, is `renewed`.
    case renewal(request: [UInt8])
    case renewed(certificate: [UInt8])
    /// Between nodes: a gossip control message, which offers changes by their IDs, requests changes, or compares the nodes' changes.
    case overlay(GossipControlMessage)
    /// Between nodes: an encoded `ManagerChangeStatement`, which is a signed change to the set of hosts that manage the domain.
    case manager(statement: [UInt8])
    /// The version number of the sending node's list of trusted roots. A sidecar with an older list renews its certificate.
    /// Another node resends its announcements, because the sender may have refused some under an older list.
    case trust(sequence: UInt64)
    /// Between nodes: the sender's wall-clock time, so that clock skew can be reported.
    case clock(WallTime)
    case guest(GuestMessage)
    case pool(PoolMessage)
    case unknown(kind: UInt64)
}

/// The data that a sidecar registers with its node: its certificates, its announcements, and a tombstone that cancels those
/// announcements when the sidecar exits.
package struct NodeRegistration: Hashable, Sendable {
    /// The instance's signed announcements. Empty if the instance has nothing to announce, for example while it drains.
    package var announcements: [[UInt8]]
    package var leaf: [UInt8]
    package var issuer: [UInt8]
    /// The message that cancels the sidecar's announcements. The node publishes it when the sidecar's process exits.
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
    /// The number of connected nodes on other hosts.
    package var neighbours: UInt64
    /// The reason why the node's config file isn't in effect, or why the node can't listen. Empty if there is no such problem.
    package var configurationProblem: String
    /// Whether all connected hosts that have tried could connect to this one at their last attempt. Nil if none of them has tried.
    package var isReachable: Bool?
    /// The relays through which other hosts reach this host's workloads if they can't connect directly.
    package var relays: [Endpoint] = []
    /// The number of connections between other hosts that this node relays.
    package var relayed: UInt64 = 0
    /// The endpoint at which other hosts see this one, if it is behind NAT. Nil if it isn't, or if no other host has reported the
    /// endpoint yet.
    package var seenAt: Endpoint?
    /// The status of the search for other hosts on the internet, or nil if this node doesn't search.
    package var internet: DHTSearchStatus?
    /// The hosts that other nodes report as running, but that have no connection with this host in either direction. Always empty
    /// in a large domain.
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
    /// The optional reachability fields of the encoded status. Empty if none of them is set.
    fileprivate var reachabilityFields: [CBOR] {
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
            case .pool(let message): message.items
            case .awaitLink(let secret): [.unsigned(38), .bytes(secret.bytes)]
            case .call(let route): [.unsigned(34)] + route.items
            case .zone(let zone): [.unsigned(35), .text(zone?.name ?? "")]
            case .unknown(let kind): [.unsigned(kind)]
            }
        return CBOR.array(items).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "client's message")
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
        case 34: self = .call(try ForwardedCallbackRequest(fields))
        case 35: self = .zone(Zone(try fields.text(0, "zone", maximum: Limits.zoneBytesMaximum)))
        case 36:
            self = try .inviteGuests(
                fields.bytes(0, "secret", as: InvitationSecret.init),
                addresses: fields.has(1)
                    ? fields.list(1, atMost: Limits.guestAddressesMaximum, as: JoinToken.Address.init) : [])
        case 37: self = .guests(after: try fields.bytes(0, "key ID", maximum: 16))
        case 38: self = .awaitLink(try fields.bytes(0, "secret", as: InvitationSecret.init))
        case PoolMessage.kind: self = .pool(try PoolMessage(fields))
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
                    + status.reachabilityFields
            case .policy(let message): [.unsigned(6), message.item]
            case .hosts(let hosts): [.unsigned(32), .array(hosts.map(\.item))]
            case .reachable(let endpoints, let relays, let zone):
                [.unsigned(33), .byteStrings(endpoints.map(\.packed))]
                    + (relays.isEmpty && zone == nil ? [] : [.byteStrings(relays.map(\.packed))])
                    + (zone.map { [.text($0.name)] } ?? [])
            case .reach(let message): message.items
            case .guest(let message): message.items
            case .pool(let message): message.items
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
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "node's message")
        switch kind {
        case 1:
            let age = fields.count > 1 ? try fields.unsigned(1, "announcement's age") : 0
            // Cap the age at the maximum lifetime of an announcement.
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
            status.internet = fields[12].flatMap(DHTSearchStatus.init)
            let names = fields[13]?.asArray?.prefix(Limits.hostsAllConnected) ?? []
            status.unlinked = names.compactMap(\.asText).filter { WorkloadName.isDNSLabel($0) }
            self = .status(status)
        case 6: self = .policy(try PolicyMessage(try fields.item(0, "policy message")))
        case 32...37: self = try NodeMessage.decodeHostMessage(kind, fields)
        case ReachabilityMessage.kinds: self = .reach(try ReachabilityMessage(kind, fields))
        case GuestMessage.kinds: self = .guest(try GuestMessage(kind, fields))
        case PoolMessage.kind: self = .pool(try PoolMessage(fields))
        case 48: self = .overlay(try GossipControlMessage(fields.elements))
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

    private static func decodeHostMessage(_ kind: UInt64, _ fields: CBORFields) throws(CBORError)
        -> NodeMessage
    {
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
    /// Decodes a message of a node or of its issuer process. The message may be at most one node frame long.
    package static func decodeNodeMessage(_ bytes: [UInt8], of structure: String) throws(CBORError) -> (
        kind: UInt64, fields: CBORFields
    ) {
        try decodeMessage(bytes, of: structure, maximum: Limits.nodeFrameBytesMaximum)
    }
}
