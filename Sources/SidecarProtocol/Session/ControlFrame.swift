// Control frames between two sidecars, which share a session with the bytes of flows.

import Identity
import Primitives
import Workloads

/// The caller asks for a flow to `port` of the callee's workload.
package struct FlowOpenRequest: Hashable, Sendable {
    package var port: ServicePort
    /// The source port of the caller's workload. The callee's workload sees the same port if it is free.
    package var sourcePort: UInt16
    /// Whether the caller's sidecar will pass the connection's socket descriptor to the callee's sidecar, instead of forwarding
    /// the connection's bytes.
    package var lendsSocket: Bool
    /// The client's address, if the flow carries traffic for a client outside the mesh. The callee's program sees this address
    /// only if the caller is a gateway (the sidecar that opens a host's published ports).
    package var client: Endpoint?

    package init(port: ServicePort, sourcePort: UInt16, lendsSocket: Bool = false, client: Endpoint? = nil) {
        self.client = client
        self.port = port
        self.sourcePort = sourcePort
        self.lendsSocket = lendsSocket
    }
}

/// The callee sidecar's report on a connection whose socket was passed to it, and whose bytes it forwarded directly.
package struct PassedSocketReport: Hashable, Sendable {
    /// Whether the caller's program had closed its sending direction.
    package var hasCallerEnded: Bool
    /// The time from the caller's first bytes to the first answer.
    package var answerLatency: MonotonicTime.Duration?

    package init(hasCallerEnded: Bool, answerLatency: MonotonicTime.Duration?) {
        self.hasCallerEnded = hasCallerEnded
        self.answerLatency = answerLatency
    }
}

/// The callee's ports that a caller declares in the `calls` key of its config.
package enum CallerDeclaredPorts: Hashable, Sendable {
    case anyPort
    case ports([UInt16])
}

/// A callee's decisions on which of its ports one caller may use. The callee sends the decisions whenever they change, and after
/// each CALLS frame, in which the caller lists the ports that it wants.
package struct PortAccessDecisions: Hashable, Sendable {
    package enum AccessDecision: UInt8, Hashable, Sendable {
        case deny = 0
        case allow = 1
        /// The port is allowed but unavailable: the program isn't listening on it, isn't ready, or is being replaced.
        case down = 2
    }

    package struct Port: Hashable, Sendable {
        package var port: ServicePort
        package var verdict: AccessDecision
        /// The access rule that allowed or denied the port, worded as in flow records: for example `accepts[0] default/client` or
        /// `no rule in accepts`.
        package var rule: String
        /// If `verdict` is `allow`, true means that the program hasn't opened the port yet, so callers prefer other instances. If
        /// `verdict` is `down`, true means that the instance is being replaced.
        package var isStarting: Bool
        /// The port's HTTP protocol, or nil if its requests aren't inspected or the port is denied.
        package var http: HTTPProtocol?
        /// Whether the callee treats every flow whose OPEN frame has a client address as coming from outside the mesh, and
        /// applies its access rules for such clients.
        package var knowsOrigins: Bool = false
        package var balancesByConnection: Bool = false

        package init(
            port: ServicePort, verdict: AccessDecision, rule: String, isStarting: Bool = false,
            http: HTTPProtocol? = nil
        ) {
            self.port = port
            self.verdict = verdict
            self.rule = rule
            self.isStarting = isStarting
            self.http = http
        }
    }

    package var head: PolicyEpochAndHash
    package var decisionEpoch: UInt64
    package var ports: [Port]
    /// The instance's load, or nil if the peer is of an earlier version.
    package var load: InstanceLoad?
    /// If these decisions answer a caller's query for the listening ports, the number that identifies the query.
    package var question: UInt64?

    package init(
        head: PolicyEpochAndHash, decisionEpoch: UInt64, ports: [Port], load: InstanceLoad? = nil,
        question: UInt64? = nil
    ) {
        self.head = head
        self.decisionEpoch = decisionEpoch
        self.ports = ports
        self.load = load
        self.question = question
    }
}

/// The frames that a session passes to its owner, `PeerLink`, which forwards most of them to `SidecarCore`. Data, datagrams, ends
/// of streams, flow-control credit and re-handshakes aren't control frames.
package enum ControlFrame: Hashable, Sendable {
    case open(StreamID, FlowOpenRequest)
    case accepted(StreamID)
    /// The callee refused the stream, or either side aborted it. The stream is closed, and its workload normally sees a reset.
    case reset(StreamID, CloseReason)
    case calls(CallerDeclaredPorts)
    /// Like the `calls` frame, lists the ports that the caller wants, but also asks on which ports the callee's program is
    /// listening right now. The number identifies the query.
    case ask(CallerDeclaredPorts, UInt64)
    indirect case verdicts(PortAccessDecisions)
    /// The version counter and hash of the sender's access policy. If they match the receiver's policy, the receiver renews the
    /// expiring permissions of all flows in the session.
    case head(PolicyEpochAndHash)
    /// A message that distributes the domain's policy: a request, a part of a policy, or the signed policy heartbeat (beacon).
    indirect case policy(PolicyMessage)
    /// The sequence number of the sender's list of root certificates (trust bundle). The number shows whether the sender has
    /// learned of a change of root keys.
    case bundle(UInt64)
    /// The stream's subsequent datagrams use this port of the callee's workload, instead of the one originally addressed.
    case port(StreamID, UInt16)
    /// The descriptor of the caller's connection accompanies this frame.
    case socket(StreamID)
    case account(StreamID, PassedSocketReport)
    /// Tells callers whether the sending sidecar can accept any more passed socket descriptors.
    case borrows(Bool)
    /// The addressing and DNS information of the sender's instance, for an instance that has a virtual IP address of its own.
    indirect case instance(InstanceAddressAndDNSInfo)
    /// Announces that the sending sidecar keeps delivering a stream's data to its program after the stream's END frame, even if
    /// the session is lost. The other sidecar therefore needn't wait for that program to read the data.
    case finishesStreams
    case goodbye(CloseReason)
    /// A message between two replicas of one workload's state, as StateGossip encodes it.
    case state([UInt8])
}

// MARK: - On the wire

extension ControlFrame {
    func encode(into pending: inout PendingFrames) {
        switch self {
        case .open(let stream, let open): pending.append(.open, stream, open.encoded)
        case .accepted(let stream): pending.append(.accepted, stream)
        case .reset(let stream, let reason): pending.append(.reset, stream, [reason.rawValue])
        case .calls(let interest): pending.append(.calls, body: interest.encodedAsCBOR(queryNumber: nil))
        case .ask(let interest, let number):
            pending.append(.calls, body: interest.encodedAsCBOR(queryNumber: number))
        case .verdicts(let verdicts): pending.append(.verdicts, body: verdicts.item)
        case .head(let head): pending.append(.head, body: head.item)
        case .policy(let message): pending.append(.policy, body: message.item)
        case .bundle(let number): pending.append(.bundle, body: .unsigned(number))
        case .port(let stream, let port):
            pending.append(.port, stream, [UInt8(port >> 8), UInt8(port & 0xFF)])
        case .socket(let stream): pending.append(.socket, stream)
        case .borrows(let hasRoom): pending.append(.socket, StreamID(number: 0), [hasRoom ? 1 : 0])
        case .account(let stream, let account): pending.append(.account, stream, account.encoded)
        case .instance(let statement): pending.append(.instance, StreamID(number: 0), statement.encoded)
        case .finishesStreams: pending.append(.finishesStreams, StreamID(number: 0))
        case .goodbye(let reason): pending.append(.goodbye, StreamID(number: 0), [reason.rawValue])
        case .state(let message): pending.append(.state, StreamID(number: 0), message)
        }
    }

    /// Decodes a control frame. Returns nil for other frame types, and for some optional frames in an unknown format.
    static func decode(
        _ type: FrameType, _ stream: StreamID, _ body: UnsafeRawBufferPointer
    ) throws(SessionError) -> ControlFrame? {
        do {
            switch type {
            case .open: return .open(stream, try FlowOpenRequest(reading: body))
            case .accepted: return .accepted(stream)
            case .reset: return .reset(stream, try decodeCloseReason(body))
            case .calls:
                let item = try decodeCBORBody(body)
                let interest = CallerDeclaredPorts(item)
                return CallerDeclaredPorts.decodeQueryNumber(from: item).map { .ask(interest, $0) }
                    ?? .calls(interest)
            case .verdicts: return .verdicts(try PortAccessDecisions(decodeCBORBody(body)))
            case .head: return .head(try PolicyEpochAndHash(frame: decodeCBORBody(body)))
            case .policy: return .policy(try PolicyMessage(decodeCBORBody(body)))
            case .bundle: return decodeTrustBundleFrame(try decodeCBORBody(body))
            case .port: return body.count < 2 ? nil : .port(stream, body.bigEndian(at: 0, as: UInt16.self))
            case .socket: return stream.number == 0 ? .borrows(body.first == 1) : .socket(stream)
            case .account: return PassedSocketReport(reading: body).map { .account(stream, $0) }
            case .instance: return InstanceAddressAndDNSInfo(parsing: body).map { .instance($0) }
            case .finishesStreams: return .finishesStreams
            case .goodbye: return .goodbye(try decodeCloseReason(body))
            case .state: return .state(Array(body))
            case .data, .datagram, .end, .credit, .ping, .pong, .rekey1, .rekey2, .rekey3, .rekeyed:
                return nil
            }
        } catch { throw .malformedFrame(type: type.rawValue) }
    }

    /// Decodes a BUNDLE frame. Returns nil for an unknown format from a newer version, because this frame may be skipped.
    private static func decodeTrustBundleFrame(_ item: CBOR) -> ControlFrame? {
        item.asUnsigned.map { .bundle($0) } ?? item.asArray?.first.flatMap(decodeTrustBundleFrame)
    }

    private static func decodeCBORBody(_ body: UnsafeRawBufferPointer) throws(CBORError) -> CBOR {
        try CBOR(canonical: Array(body))
    }

    /// Decodes a close reason. An unknown reason from a newer version is read as `sessionLost`.
    private static func decodeCloseReason(_ body: UnsafeRawBufferPointer) throws(CBORError) -> CloseReason {
        guard let first = body.first else { throw .truncated(at: 0) }
        return CloseReason(rawValue: first) ?? .sessionLost
    }
}

extension PendingFrames {
    fileprivate mutating func append(_ type: FrameType, body: CBOR) {
        append(type, StreamID(number: 0), body.encoded())
    }
}

extension FlowOpenRequest {
    /// The body of an OPEN frame: protocol (1 byte), port (2), source port (2), a byte that is 1 if a socket follows, and the
    /// client's length-prefixed address and port. Trailing fields are omitted if unused.
    fileprivate var encoded: [UInt8] {
        var out: [UInt8] = []
        out.reserveCapacity(25)
        out.append(port.protocol.rawValue)
        out.appendBigEndian(port.port)
        out.appendBigEndian(sourcePort)
        if lendsSocket || client != nil { out.append(lendsSocket ? 1 : 0) }
        if let client {
            let address = client.address.bytes
            out += [UInt8(address.count)] + address
            out.appendBigEndian(client.port)
        }
        return out
    }

    fileprivate init(reading body: UnsafeRawBufferPointer) throws(CBORError) {
        guard body.count >= 5 else { throw .truncated(at: body.count) }
        guard let known = FlowProtocol(rawValue: body[0]) else { throw .unexpected(field: "protocol") }
        self.init(
            port: ServicePort(body.bigEndian(at: 1, as: UInt16.self), known),
            sourcePort: body.bigEndian(at: 3, as: UInt16.self), lendsSocket: body.count > 5 && body[5] == 1)
        // Ignore a client address in an unknown format, like any other trailing bytes.
        guard body.count > 6, case let end = 7 + Int(body[6]), body.count >= end + 2,
            let address = IPAddress(Array(body[7..<end]))
        else { return }
        client = Endpoint(address, body.bigEndian(at: end, as: UInt16.self))
    }

    /// Returns whether a complete OPEN frame requests an unknown protocol, which a newer version may have added.
    static func asksForUnknownProtocol(_ body: UnsafeRawBufferPointer) -> Bool {
        body.count >= 5 && FlowProtocol(rawValue: body[0]) == nil
    }
}

extension PassedSocketReport {
    /// The body of an ACCOUNT frame: a flags byte (1: the caller had closed its direction, 2: there was a response), and the
    /// latency in microseconds (4 bytes).
    fileprivate var encoded: [UInt8] {
        var out: [UInt8] = [(hasCallerEnded ? 1 : 0) | (answerLatency == nil ? 0 : 2)]
        out.appendBigEndian(UInt32(clamping: (answerLatency?.nanoseconds ?? 0) / 1_000))
        return out
    }

    /// Decodes the report, or returns nil if it is too short, as it may be from a newer version.
    fileprivate init?(reading body: UnsafeRawBufferPointer) {
        guard body.count >= 5 else { return nil }
        let microseconds = UInt64(body.bigEndian(at: 1, as: UInt32.self))
        self.init(
            hasCallerEnded: body[0] & 1 != 0,
            answerLatency: body[0] & 2 == 0 ? nil : .init(nanoseconds: microseconds * 1_000))
    }
}

extension CallerDeclaredPorts {
    /// Encodes the ports as a list, or as null for any port. A query number, if given, replaces the null, or is appended to the
    /// list as a nested list. Release 0.1.0 closes the session if it receives the number.
    fileprivate func encodedAsCBOR(queryNumber number: UInt64?) -> CBOR {
        switch self {
        case .anyPort: number.map { .unsigned($0) } ?? .null
        case .ports(let ports):
            .array(
                ports.prefix(Limits.statedPortsMaximum).map { .unsigned(UInt64($0)) }
                    + (number.map { [.array([.unsigned($0)])] } ?? []))
        }
    }

    fileprivate static func decodeQueryNumber(from item: CBOR) -> UInt64? {
        item.asUnsigned ?? item.asArray?.last?.asArray?.first?.asUnsigned
    }

    /// Decodes the ports, ignoring invalid items and items beyond the limit. An unknown format is read as all ports. That is
    /// safe, because the list grants nothing: the callee only replies with what the caller may do.
    fileprivate init(_ item: CBOR) {
        let numbers = item.asArray?.prefix(Limits.statedPortsMaximum).compactMap(\.asUnsigned)
        self = numbers.map { .ports($0.compactMap(UInt16.init(exactly:))) } ?? .anyPort
    }
}

extension PolicyEpochAndHash {
    /// The policy's version as a CBOR array: `[epoch, hash]`.
    var item: CBOR { .array([.unsigned(epoch), .bytes(hash)]) }

    init(frame item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "head")
        self = try fields.bytes(1) { PolicyEpochAndHash(epoch: try fields.unsigned(0), hash: $0) }
    }
}

extension PortAccessDecisions {
    /// Encodes the decisions as a CBOR array: `[policy version, version of the authorization inputs, ports, load, query number]`.
    /// The last two fields are optional.
    fileprivate var item: CBOR {
        let load = load.map { [$0.item] } ?? (question == nil ? [] : [.null])
        let question = question.map { [CBOR.unsigned($0)] } ?? []
        return .array(
            [
                head.item, .unsigned(decisionEpoch),
                .array(
                    ports.prefix(Limits.statedPortsMaximum).map(\.item)),
            ] + load + question)
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "verdicts")
        try self.init(
            head: PolicyEpochAndHash(frame: fields.item(0)), decisionEpoch: fields.unsigned(1), ports: [])
        for port in try fields.array(2).prefix(Limits.statedPortsMaximum) {
            if let port = try Port(port) { self.ports.append(port) }
        }
        load = fields[3].flatMap(InstanceLoad.init)
        question = fields[4]?.asUnsigned
    }
}

extension PortAccessDecisions.Port {
    fileprivate var item: CBOR {
        var row: [CBOR] = [
            .unsigned(UInt64(port.port)), .unsigned(UInt64(port.protocol.rawValue)),
            .unsigned(UInt64(verdict.rawValue)), .text(rule.truncatedRuleText),
        ]
        if isStarting || http != nil { row.append(.bool(isStarting)) }
        // Earlier releases load-balance each request separately on any port that they know to be HTTP. So if a port is balanced
        // by connection, put its HTTP protocol in a later field, which those releases don't read.
        if let name = http.map({ CBOR.text($0.rawValue) }) {
            row +=
                balancesByConnection
                ? [.null, .bool(knowsOrigins), name] : [name] + (knowsOrigins ? [.bool(true)] : [])
        }
        return .array(row)
    }

    /// Decodes the access decision for one port. Returns nil if the port's transport protocol was added by a newer version,
    /// because no local workload can call such a port.
    fileprivate init?(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "port")
        let port: UInt16 = try fields.integer(0)
        let raw = try fields.unsigned(2)
        let rule = try fields.text(3)
        guard let known = UInt8(exactly: try fields.unsigned(1)).flatMap(FlowProtocol.init) else {
            return nil
        }
        // Treat an unknown verdict as a denial.
        self.init(
            port: ServicePort(port, known),
            verdict: UInt8(exactly: raw).flatMap(PortAccessDecisions.AccessDecision.init) ?? .deny,
            rule: rule.truncatedRuleText,
            isStarting: fields.isTrue(4),
            http: known == .tcp ? (fields[7] ?? fields[5])?.asText.flatMap(HTTPProtocol.init) : nil)
        knowsOrigins = http != nil && fields.isTrue(6)
        balancesByConnection = http != nil && fields[7] != nil
    }
}

extension String {
    fileprivate var truncatedRuleText: String {
        guard utf8.count > Limits.ruleTextBytesMaximum else { return self }
        var text = self
        while text.utf8.count > Limits.ruleTextBytesMaximum { text.removeLast() }
        return text
    }
}
