// The encoding of the messages in StackMessage.swift.

import Identity
import Primitives
import Workloads

private enum UserSpaceStackMessageTag {
    static let ready: UInt8 = 1
    static let question: UInt8 = 2
    static let flow: UInt8 = 3
    static let datagram: UInt8 = 4
    static let egress: UInt8 = 5
    static let counters: UInt8 = 6
    static let settled: UInt8 = 7
    static let backlog: UInt8 = 8
    static let ended: UInt8 = 9
    static let answer: UInt8 = 16
    static let unreachable: UInt8 = 17
    static let allow: UInt8 = 18
    static let revoke: UInt8 = 19
    static let reset: UInt8 = 20
    static let serve: UInt8 = 21
    static let withdraw: UInt8 = 22
    static let allowRange: UInt8 = 23
    static let revokeRange: UInt8 = 24
    static let settle: UInt8 = 25
    static let disown: UInt8 = 26
    static let resetAfterData: UInt8 = 27
    static let finish: UInt8 = 28
    static let exchangeEnds: UInt8 = 29
    static let abandon: UInt8 = 30

    static let opened: UInt8 = 1
    static let refused: UInt8 = 2
    static let closed: UInt8 = 3
}

extension UserSpaceStackReport {
    package func encoded() -> [UInt8] {
        switch self {
        case .ready: return encodeStackMessage(UserSpaceStackMessageTag.ready) { _ in }
        case .settled: return encodeStackMessage(UserSpaceStackMessageTag.settled) { _ in }
        case .backlog(let connections, let bytes):
            return encodeStackMessage(UserSpaceStackMessageTag.backlog) {
                $0.appendBigEndian32(connections)
                $0.appendBigEndian32(bytes)
            }
        case .ended(let id, let isClean):
            return encodeStackMessage(UserSpaceStackMessageTag.ended) {
                $0.appendBigEndian64(id.number)
                $0.append(isClean ? 1 : 0)
            }
        case .question(let id, let tuple):
            return encodeStackMessage(UserSpaceStackMessageTag.question) {
                $0.appendBigEndian64(id.number)
                $0.append(tuple)
            }
        case .flow(let id, let tuple):
            return encodeStackMessage(UserSpaceStackMessageTag.flow) {
                $0.appendBigEndian64(id.number)
                $0.append(tuple)
            }
        case .datagram(let tuple, let data): return encodeDatagramMessage(tuple, payload: data)
        case .egress(let report):
            return encodeStackMessage(UserSpaceStackMessageTag.egress) { report.append(to: &$0) }
        case .counters(let counters):
            return encodeStackMessage(UserSpaceStackMessageTag.counters) {
                for field in UserSpaceStackFrameCounters.fields {
                    $0.appendBigEndian64(counters[keyPath: field])
                }
            }
        }
    }

    package init(_ bytes: ArraySlice<UInt8>) throws(UserSpaceStackMessageError) {
        var reader = try UserSpaceStackMessageReader(bytes)
        switch reader.kind {
        case UserSpaceStackMessageTag.ready: self = .ready
        case UserSpaceStackMessageTag.settled: self = .settled
        case UserSpaceStackMessageTag.backlog:
            self = .backlog(connections: try reader.readUInt32(), bytes: try reader.readUInt32())
        case UserSpaceStackMessageTag.ended:
            let id = UserSpaceStackConnectionID(number: try reader.readUInt64())
            let isClean: UInt8 = try reader.readUInt8()
            guard isClean <= 1 else { throw reader.malformedError }
            self = .ended(id, isClean: isClean == 1)
        case UserSpaceStackMessageTag.question:
            self = .question(
                UserSpaceStackConnectionID(number: try reader.readUInt64()), try reader.readFourTuple())
        case UserSpaceStackMessageTag.flow:
            self = .flow(
                UserSpaceStackConnectionID(number: try reader.readUInt64()), try reader.readFourTuple())
        case UserSpaceStackMessageTag.datagram:
            self = .datagram(try reader.readFourTuple(), try reader.readPayload())
        case UserSpaceStackMessageTag.egress: self = .egress(try EgressFlowReport(&reader))
        case UserSpaceStackMessageTag.counters:
            var counters = UserSpaceStackFrameCounters()
            for field in UserSpaceStackFrameCounters.fields {
                counters[keyPath: field] = try reader.readUInt64()
            }
            self = .counters(counters)
        default: throw reader.malformedError
        }
        try reader.expectEnd()
    }
}

extension UserSpaceStackCommand {
    package func encoded() -> [UInt8] {
        switch self {
        case .answer(let id, let answer):
            encodeStackMessage(UserSpaceStackMessageTag.answer) {
                $0.appendBigEndian64(id.number)
                $0.append(answer.rawValue)
            }
        case .serve(let endpoint): encodeStackMessage(UserSpaceStackMessageTag.serve) { $0.append(endpoint) }
        case .withdraw(let endpoint):
            encodeStackMessage(UserSpaceStackMessageTag.withdraw) { $0.append(endpoint) }
        case .datagram(let tuple, let data): encodeDatagramMessage(tuple, payload: data)
        case .unreachable(let tuple):
            encodeStackMessage(UserSpaceStackMessageTag.unreachable) { $0.append(tuple) }
        case .reset(let tuple): encodeStackMessage(UserSpaceStackMessageTag.reset) { $0.append(tuple) }
        case .allow(let endpoint, let flowProtocol, let until):
            encodeStackMessage(UserSpaceStackMessageTag.allow) {
                $0.append(endpoint)
                $0.append(flowProtocol.rawValue)
                $0.appendExpiry(until)
            }
        case .revoke(let endpoint, let flowProtocol):
            encodeStackMessage(UserSpaceStackMessageTag.revoke) {
                $0.append(endpoint)
                $0.append(flowProtocol.rawValue)
            }
        case .allowRange(let range, let until):
            encodeStackMessage(UserSpaceStackMessageTag.allowRange) {
                $0.append(range)
                $0.appendExpiry(until)
            }
        case .revokeRange(let range):
            encodeStackMessage(UserSpaceStackMessageTag.revokeRange) { $0.append(range) }
        case .resetAfterData(let tuple):
            encodeStackMessage(UserSpaceStackMessageTag.resetAfterData) { $0.append(tuple) }
        case .finish(let tuple): encodeStackMessage(UserSpaceStackMessageTag.finish) { $0.append(tuple) }
        case .exchangeEnds: encodeStackMessage(UserSpaceStackMessageTag.exchangeEnds) { _ in }
        case .abandon: encodeStackMessage(UserSpaceStackMessageTag.abandon) { _ in }
        case .settle: encodeStackMessage(UserSpaceStackMessageTag.settle) { _ in }
        case .disown(let tuple): encodeStackMessage(UserSpaceStackMessageTag.disown) { $0.append(tuple) }
        }
    }

    package init(_ bytes: ArraySlice<UInt8>) throws(UserSpaceStackMessageError) {
        var reader = try UserSpaceStackMessageReader(bytes)
        switch reader.kind {
        case UserSpaceStackMessageTag.answer:
            let id = UserSpaceStackConnectionID(number: try reader.readUInt64())
            guard let answer = UserSpaceStackConnectionVerdict(rawValue: try reader.readUInt8()) else {
                throw reader.malformedError
            }
            self = .answer(id, answer)
        case UserSpaceStackMessageTag.serve: self = .serve(try reader.readEndpoint())
        case UserSpaceStackMessageTag.withdraw: self = .withdraw(try reader.readEndpoint())
        case UserSpaceStackMessageTag.datagram:
            self = .datagram(try reader.readFourTuple(), try reader.readPayload())
        case UserSpaceStackMessageTag.unreachable: self = .unreachable(try reader.readFourTuple())
        case UserSpaceStackMessageTag.reset: self = .reset(try reader.readFourTuple())
        case UserSpaceStackMessageTag.allow:
            self = .allow(
                try reader.readEndpoint(), try reader.readFlowProtocol(), until: try reader.readExpiry())
        case UserSpaceStackMessageTag.revoke:
            self = .revoke(try reader.readEndpoint(), try reader.readFlowProtocol())
        case UserSpaceStackMessageTag.allowRange:
            self = .allowRange(try reader.readEgressRange(), until: try reader.readExpiry())
        case UserSpaceStackMessageTag.revokeRange: self = .revokeRange(try reader.readEgressRange())
        case UserSpaceStackMessageTag.resetAfterData: self = .resetAfterData(try reader.readFourTuple())
        case UserSpaceStackMessageTag.finish: self = .finish(try reader.readFourTuple())
        case UserSpaceStackMessageTag.exchangeEnds: self = .exchangeEnds
        case UserSpaceStackMessageTag.abandon: self = .abandon
        case UserSpaceStackMessageTag.settle: self = .settle
        case UserSpaceStackMessageTag.disown: self = .disown(try reader.readFourTuple())
        default: throw reader.malformedError
        }
        try reader.expectEnd()
    }
}

extension EgressFlowReport {
    fileprivate func append(to bytes: inout [UInt8]) {
        bytes.append(flowProtocol.rawValue)
        bytes.append(tuple)
        switch event {
        case .opened: bytes.append(UserSpaceStackMessageTag.opened)
        case .refused(let refusal, let attempts):
            bytes += [UserSpaceStackMessageTag.refused, refusal.rawValue]
            bytes.appendBigEndian32(attempts)
        case .closed(let end, let sent, let received, let milliseconds):
            bytes += [UserSpaceStackMessageTag.closed, end.rawValue]
            for value in [sent, received, milliseconds] { bytes.appendBigEndian64(value) }
        }
    }

    fileprivate init(_ reader: inout UserSpaceStackMessageReader) throws(UserSpaceStackMessageError) {
        flowProtocol = try reader.readFlowProtocol()
        tuple = try reader.readFourTuple()
        switch try reader.readUInt8() {
        case UserSpaceStackMessageTag.opened: event = .opened
        case UserSpaceStackMessageTag.refused:
            guard let refusal = Refusal(rawValue: try reader.readUInt8()) else { throw reader.malformedError }
            event = .refused(refusal, attempts: try reader.readUInt32())
        case UserSpaceStackMessageTag.closed:
            guard let end = CloseCause(rawValue: try reader.readUInt8()) else { throw reader.malformedError }
            event = .closed(
                end, sent: try reader.readUInt64(), received: try reader.readUInt64(),
                milliseconds: try reader.readUInt64())
        default: throw reader.malformedError
        }
    }
}

extension UserSpaceStackFrameCounters {
    fileprivate static var fields: [WritableKeyPath<UserSpaceStackFrameCounters, UInt64>] {
        [\.frames, \.malformed, \.spoofed, \.fragments, \.unserved, \.refused, \.unreported]
    }
}

private func encodeStackMessage(
    _ kind: UInt8, room: Int = 0, _ fields: (inout [UInt8]) -> Void
) -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(64 + room)
    bytes.append(UserSpaceStackMessageVersion.current)
    bytes.append(kind)
    fields(&bytes)
    return bytes
}

private func encodeDatagramMessage(_ tuple: FourTuple, payload data: [UInt8]) -> [UInt8] {
    encodeStackMessage(UserSpaceStackMessageTag.datagram, room: data.count) {
        $0.append(tuple)
        $0 += data
    }
}

extension [UInt8] {
    fileprivate mutating func append(_ tuple: FourTuple) {
        append(tuple.source)
        append(tuple.destination)
    }

    fileprivate mutating func append(_ endpoint: IPv4Endpoint) {
        appendBigEndian32(endpoint.address.number)
        appendBigEndian16(endpoint.port)
    }

    /// Appends an expiry time. "No expiry" is encoded as the clock's maximum value, 585 years after boot.
    fileprivate mutating func appendExpiry(_ until: MonotonicTime?) {
        appendBigEndian64(until?.nanoseconds ?? .max)
    }

    /// Appends an egress range: its kind, network address and prefix length, followed by the first and last port.
    fileprivate mutating func append(_ range: EgressRange) {
        let network: (address: UInt32, length: UInt8)
        switch range.addresses {
        case .network(let value):
            append(1)
            network = (value.address.v4 ?? 0, value.length)
        case .lan:
            append(2)
            network = (0, 0)
        case .outside:
            append(3)
            network = (0, 0)
        }
        appendBigEndian32(network.address)
        append(network.length)
        appendBigEndian16(range.ports.lowerBound)
        appendBigEndian16(range.ports.upperBound)
    }
}

private struct UserSpaceStackMessageReader {
    let kind: UInt8
    private let bytes: ArraySlice<UInt8>
    private var offset: Int

    init(_ bytes: ArraySlice<UInt8>) throws(UserSpaceStackMessageError) {
        guard bytes.count >= 2 else { throw .empty }
        let version = bytes[bytes.startIndex]
        guard version == UserSpaceStackMessageVersion.current else { throw .version(version) }
        kind = bytes[bytes.startIndex + 1]
        offset = bytes.startIndex + 2
        self.bytes = bytes
    }

    var malformedError: UserSpaceStackMessageError { .malformed(kind: kind) }

    mutating func readUInt8() throws(UserSpaceStackMessageError) -> UInt8 {
        UInt8(truncatingIfNeeded: try readBigEndian(1))
    }
    mutating func readUInt16() throws(UserSpaceStackMessageError) -> UInt16 {
        UInt16(truncatingIfNeeded: try readBigEndian(2))
    }
    mutating func readUInt32() throws(UserSpaceStackMessageError) -> UInt32 {
        UInt32(truncatingIfNeeded: try readBigEndian(4))
    }
    mutating func readUInt64() throws(UserSpaceStackMessageError) -> UInt64 { try readBigEndian(8) }

    mutating func readEndpoint() throws(UserSpaceStackMessageError) -> IPv4Endpoint {
        IPv4Endpoint(IPv4Address(number: try readUInt32()), try readUInt16())
    }

    mutating func readFourTuple() throws(UserSpaceStackMessageError) -> FourTuple {
        FourTuple(source: try readEndpoint(), destination: try readEndpoint())
    }

    mutating func readFlowProtocol() throws(UserSpaceStackMessageError) -> FlowProtocol {
        guard let flowProtocol = FlowProtocol(rawValue: try readUInt8()) else { throw malformedError }
        return flowProtocol
    }

    mutating func readExpiry() throws(UserSpaceStackMessageError) -> MonotonicTime? {
        let number = try readUInt64()
        return number == .max ? nil : MonotonicTime(nanoseconds: number)
    }

    mutating func readEgressRange() throws(UserSpaceStackMessageError) -> EgressRange {
        let kind = try readUInt8()
        let address = try readUInt32()
        let length = try readUInt8()
        let first = try readUInt16()
        let last = try readUInt16()
        let network = IPNetwork(IPAddress(v4: address), length)
        guard first <= last, length <= 32, network.start == network.address else { throw malformedError }
        switch (kind, address, length) {
        case (1, _, _): return EgressRange(.network(network), first...last)
        case (2, 0, 0): return EgressRange(.lan, first...last)
        case (3, 0, 0): return EgressRange(.outside, first...last)
        default: throw malformedError
        }
    }

    /// Reads the rest of the message as a datagram's payload.
    mutating func readPayload() throws(UserSpaceStackMessageError) -> [UInt8] {
        defer { offset = bytes.endIndex }
        guard bytes.endIndex - offset <= Limits.datagramBytesMaximum else { throw malformedError }
        return Array(bytes[offset...])
    }

    func expectEnd() throws(UserSpaceStackMessageError) {
        guard offset == bytes.endIndex else { throw malformedError }
    }

    private mutating func readBigEndian(_ count: Int) throws(UserSpaceStackMessageError) -> UInt64 {
        guard bytes.endIndex - offset >= count else { throw malformedError }
        defer { offset += count }
        return bytes[offset..<offset + count].reduce(0) { $0 << 8 | UInt64($1) }
    }
}
