// Control frames between two sidecars, which share a session with the bytes of flows.

import Identity
import Primitives
import Workloads

/// The caller asks for a flow to `port` of the callee's workload.
package struct FlowOpen: Hashable, Sendable {
    package var port: ServicePort
    /// The port that the caller's workload dials from; the callee's workload sees it where it is free.
    package var sourcePort: UInt16
    /// The caller's connection itself will follow, in place of its bytes.
    package var lendsSocket: Bool
    /// Set if the flow carries a client from outside the mesh. The program sees that address only if a gateway states it.
    package var client: Endpoint?

    package init(port: ServicePort, sourcePort: UInt16, lendsSocket: Bool = false, client: Endpoint? = nil) {
        self.client = client
        self.port = port
        self.sourcePort = sourcePort
        self.lendsSocket = lendsSocket
    }
}

/// The report of the callee's sidecar on a stream whose bytes it has forwarded by itself.
package struct FlowAccount: Hashable, Sendable {
    /// The caller's program had ended its half.
    package var hasCallerEnded: Bool
    /// The time from the caller's first bytes to the first answer.
    package var answerLatency: MonotonicTime.Duration?

    package init(hasCallerEnded: Bool, answerLatency: MonotonicTime.Duration?) {
        self.hasCallerEnded = hasCallerEnded
        self.answerLatency = answerLatency
    }
}

/// The ports of this callee that the caller's `calls` name.
package enum CallInterest: Hashable, Sendable {
    case anyPort
    case ports([UInt16])
}

/// The callee's answer: what this caller may do, port by port. Sent after each CALLS, and at each change.
package struct Verdicts: Hashable, Sendable {
    package enum Verdict: UInt8, Hashable, Sendable {
        case deny = 0
        case allow = 1
        /// Allowed, but the workload refused the last connection.
        case down = 2
    }

    package struct Port: Hashable, Sendable {
        package var port: ServicePort
        package var verdict: Verdict
        /// The rule that decided, as records print it: `accepts[0] default/client`, `no rule`.
        package var rule: String
        /// Allowed, but the program has yet to open the port: an instance that has is the better one. For a port that
        /// is down: the instance is being replaced.
        package var isStarting: Bool
        /// Nil for a port whose requests aren't inspected.
        package var http: HTTPProtocol?
        /// Whether the callee applies the rules for outside clients to every flow that names a client.
        package var knowsOrigins: Bool = false
        package var balancesByConnection: Bool = false

        package init(
            port: ServicePort, verdict: Verdict, rule: String, isStarting: Bool = false,
            http: HTTPProtocol? = nil
        ) {
            self.port = port
            self.verdict = verdict
            self.rule = rule
            self.isStarting = isStarting
            self.http = http
        }
    }

    package var head: PolicyHead
    package var decisionEpoch: UInt64
    package var ports: [Port]
    /// Nil from earlier versions.
    package var load: InstanceLoad?
    /// The caller's question that this is the answer to.
    package var question: UInt64?

    package init(
        head: PolicyHead, decisionEpoch: UInt64, ports: [Port], load: InstanceLoad? = nil,
        question: UInt64? = nil
    ) {
        self.head = head
        self.decisionEpoch = decisionEpoch
        self.ports = ports
        self.load = load
        self.question = question
    }
}

/// The frames that the `SidecarCore` handles. Data, datagrams, ends of streams, credit, re-handshakes and
/// renewed certificates stay within the session.
package enum ControlFrame: Hashable, Sendable {
    case open(StreamID, FlowOpen)
    case accepted(StreamID)
    /// The callee's no, or a cut by either side: the stream is gone, its workload sees a reset.
    case reset(StreamID, CloseReason)
    case calls(CallInterest)
    /// The same, as a question with a number: where does the program listen at this moment?
    case ask(CallInterest, UInt64)
    indirect case verdicts(Verdicts)
    /// The sender's policy head; renews the lease of every permit of the session.
    case head(PolicyHead)
    /// A policy on its way, asked for by its head, and beacons.
    indirect case policy(PolicyMessage)
    /// Number of the sender's trust bundle: whether a rotation has reached it.
    case bundle(UInt64)
    /// Another port of the callee's workload than was asked, for the datagrams that follow.
    case port(StreamID, UInt16)
    /// The caller's connection comes with this.
    case socket(StreamID)
    case account(StreamID, FlowAccount)
    /// Whether the sender has room for further connections of callers.
    case borrows(Bool)
    /// The sender has an address of its own.
    indirect case instance(InstanceStatement)
    /// The sender delivers a stream whose END has arrived, so its peer needn't wait for the program to read it.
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
        case .calls(let interest): pending.append(.calls, body: interest.item(asking: nil))
        case .ask(let interest, let number): pending.append(.calls, body: interest.item(asking: number))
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

    /// - Returns: nil for a frame of another kind.
    static func decode(
        _ type: FrameType, _ stream: StreamID, _ body: UnsafeRawBufferPointer
    ) throws(SessionError) -> ControlFrame? {
        do {
            switch type {
            case .open: return .open(stream, try FlowOpen(reading: body))
            case .accepted: return .accepted(stream)
            case .reset: return .reset(stream, try reason(body))
            case .calls:
                let item = try item(body)
                let interest = CallInterest(item)
                return CallInterest.question(item).map { .ask(interest, $0) } ?? .calls(interest)
            case .verdicts: return .verdicts(try Verdicts(item(body)))
            case .head: return .head(try PolicyHead(frame: item(body)))
            case .policy: return .policy(try PolicyMessage(item(body)))
            case .bundle: return bundle(try item(body))
            case .port: return body.count < 2 ? nil : .port(stream, body.bigEndian(at: 0, as: UInt16.self))
            case .socket: return stream.number == 0 ? .borrows(body.first == 1) : .socket(stream)
            case .account: return FlowAccount(reading: body).map { .account(stream, $0) }
            case .instance: return InstanceStatement(parsing: body).map { .instance($0) }
            case .finishesStreams: return .finishesStreams
            case .goodbye: return .goodbye(try reason(body))
            case .state: return .state(Array(body))
            case .data, .datagram, .end, .credit, .ping, .pong, .rekey1, .rekey2, .rekey3, .rekeyed:
                return nil
            }
        } catch { throw .malformedFrame(type: type.rawValue) }
    }

    /// Nil where a newer version encodes it differently: the frame is one that may be skipped.
    private static func bundle(_ item: CBOR) -> ControlFrame? {
        item.asUnsigned.map { .bundle($0) } ?? item.asArray?.first.flatMap(bundle)
    }

    private static func item(_ body: UnsafeRawBufferPointer) throws(CBORError) -> CBOR {
        try CBOR(canonical: Array(body))
    }

    /// A reason that a newer version has added reads as the plainest one.
    private static func reason(_ body: UnsafeRawBufferPointer) throws(CBORError) -> CloseReason {
        guard let first = body.first else { throw .truncated(at: 0) }
        return CloseReason(rawValue: first) ?? .sessionLost
    }
}

extension PendingFrames {
    fileprivate mutating func append(_ type: FrameType, body: CBOR) {
        append(type, StreamID(number: 0), body.encoded())
    }
}

extension FlowOpen {
    /// Protocol 1, port 2, source port 2; 1 where the socket follows, else 0; the client's address with its length, and
    /// its port. The last parts are left out where they say nothing.
    fileprivate var encoded: [UInt8] {
        var out: [UInt8] = [port.protocol.rawValue]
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
        // An address of another form is passed over, as all further bytes are.
        guard body.count > 6, case let end = 7 + Int(body[6]), body.count >= end + 2,
            let address = IPAddress(Array(body[7..<end]))
        else { return }
        client = Endpoint(address, body.bigEndian(at: end, as: UInt16.self))
    }

    /// Whether a whole OPEN asks for a protocol that a newer version has added.
    static func asksForUnknownProtocol(_ body: UnsafeRawBufferPointer) -> Bool {
        body.count >= 5 && FlowProtocol(rawValue: body[0]) == nil
    }
}

extension FlowAccount {
    /// Bits 1 (the caller had ended) and 2 (there was an answer), microseconds 4.
    fileprivate var encoded: [UInt8] {
        var out: [UInt8] = [(hasCallerEnded ? 1 : 0) | (answerLatency == nil ? 0 : 2)]
        out.appendBigEndian(UInt32(clamping: (answerLatency?.nanoseconds ?? 0) / 1_000))
        return out
    }

    /// Nil where a newer version encodes it differently.
    fileprivate init?(reading body: UnsafeRawBufferPointer) {
        guard body.count >= 5 else { return nil }
        let microseconds = UInt64(body.bigEndian(at: 1, as: UInt32.self))
        self.init(
            hasCallerEnded: body[0] & 1 != 0,
            answerLatency: body[0] & 2 == 0 ? nil : .init(nanoseconds: microseconds * 1_000))
    }
}

extension CallInterest {
    /// Null for any port, else the list. A question's number stands in null's place, or behind the ports in a list of its
    /// own: earlier versions pass over it.
    fileprivate func item(asking number: UInt64?) -> CBOR {
        switch self {
        case .anyPort: number.map { .unsigned($0) } ?? .null
        case .ports(let ports):
            .array(
                ports.prefix(Limits.statedPortsMaximum).map { .unsigned(UInt64($0)) }
                    + (number.map { [.array([.unsigned($0)])] } ?? []))
        }
    }

    fileprivate static func question(_ item: CBOR) -> UInt64? {
        item.asUnsigned ?? item.asArray?.last?.asArray?.first?.asUnsigned
    }

    /// Items that aren't ports, and ports beyond the limit, get no verdict. Whoever asks in a way that isn't
    /// known is told of every port: a verdict says only what its reader may do.
    fileprivate init(_ item: CBOR) {
        let numbers = item.asArray?.prefix(Limits.statedPortsMaximum).compactMap(\.asUnsigned)
        self = numbers.map { .ports($0.compactMap(UInt16.init(exactly:))) } ?? .anyPort
    }
}

extension PolicyHead {
    /// Epoch, hash.
    var item: CBOR { .array([.unsigned(epoch), .bytes(hash)]) }

    init(frame item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "head")
        self = try fields.bytes(1) { PolicyHead(epoch: try fields.unsigned(0), hash: $0) }
    }
}

extension Verdicts {
    /// Head, decision epoch, ports, the load, and the question's number.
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
        try self.init(head: PolicyHead(frame: fields.item(0)), decisionEpoch: fields.unsigned(1), ports: [])
        for port in try fields.array(2).prefix(Limits.statedPortsMaximum) {
            if let port = try Port(port) { self.ports.append(port) }
        }
        load = fields[3].flatMap(InstanceLoad.init)
        question = fields[4]?.asUnsigned
    }
}

extension Verdicts.Port {
    fileprivate var item: CBOR {
        var row: [CBOR] = [
            .unsigned(UInt64(port.port)), .unsigned(UInt64(port.protocol.rawValue)),
            .unsigned(UInt64(verdict.rawValue)), .text(rule.cut),
        ]
        if isStarting || http != nil { row.append(.bool(isStarting)) }
        // Earlier releases balance every HTTP port by request, so they must take this one for a plain port.
        if let name = http.map({ CBOR.text($0.rawValue) }) {
            row +=
                balancesByConnection
                ? [.null, .bool(knowsOrigins), name] : [name] + (knowsOrigins ? [.bool(true)] : [])
        }
        return .array(row)
    }

    /// Nil for a port of a protocol that a newer version has added: nobody here can call it.
    fileprivate init?(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "port")
        let port: UInt16 = try fields.integer(0)
        let raw = try fields.unsigned(2)
        let rule = try fields.text(3)
        guard let known = UInt8(exactly: try fields.unsigned(1)).flatMap(FlowProtocol.init) else {
            return nil
        }
        // A verdict that isn't known isn't permission.
        self.init(
            port: ServicePort(port, known),
            verdict: UInt8(exactly: raw).flatMap(Verdicts.Verdict.init) ?? .deny, rule: rule.cut,
            isStarting: fields.isTrue(4),
            http: known == .tcp ? (fields[7] ?? fields[5])?.asText.flatMap(HTTPProtocol.init) : nil)
        knowsOrigins = http != nil && fields.isTrue(6)
        balancesByConnection = http != nil && fields[7] != nil
    }
}

extension String {
    fileprivate var cut: String {
        guard utf8.count > Limits.ruleTextBytesMaximum else { return self }
        var text = self
        while text.utf8.count > Limits.ruleTextBytesMaximum { text.removeLast() }
        return text
    }
}
