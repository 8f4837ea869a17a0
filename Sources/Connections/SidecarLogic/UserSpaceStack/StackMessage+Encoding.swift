// The encoding of the messages in StackMessage.swift.

import Identity
import Primitives
import Workloads

private enum StackMessageTag {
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

extension StackReport {
    package func encoded() -> [UInt8] {
        switch self {
        case .ready: return encodeStackMessage(StackMessageTag.ready) { _ in }
        case .settled: return encodeStackMessage(StackMessageTag.settled) { _ in }
        case .backlog(let connections, let bytes):
            return encodeStackMessage(StackMessageTag.backlog) {
                $0.appendBigEndian32(connections)
                $0.appendBigEndian32(bytes)
            }
        case .ended(let id, let isClean):
            return encodeStackMessage(StackMessageTag.ended) {
                $0.appendBigEndian64(id.number)
                $0.append(isClean ? 1 : 0)
            }
        case .question(let id, let tuple):
            return encodeStackMessage(StackMessageTag.question) {
                $0.appendBigEndian64(id.number)
                $0.append(tuple)
            }
        case .flow(let id, let tuple):
            return encodeStackMessage(StackMessageTag.flow) {
                $0.appendBigEndian64(id.number)
                $0.append(tuple)
            }
        case .datagram(let tuple, let data): return encodedDatagram(tuple, data)
        case .egress(let report): return encodeStackMessage(StackMessageTag.egress) { report.append(to: &$0) }
        case .counters(let counters):
            return encodeStackMessage(StackMessageTag.counters) {
                for field in StackCounters.fields { $0.appendBigEndian64(counters[keyPath: field]) }
            }
        }
    }

    package init(_ bytes: ArraySlice<UInt8>) throws(StackMessageError) {
        var reader = try StackMessageReader(bytes)
        switch reader.kind {
        case StackMessageTag.ready: self = .ready
        case StackMessageTag.settled: self = .settled
        case StackMessageTag.backlog:
            self = .backlog(connections: try reader.readUInt32(), bytes: try reader.readUInt32())
        case StackMessageTag.ended:
            let id = StackConnectionID(number: try reader.readUInt64())
            let isClean: UInt8 = try reader.readUInt8()
            guard isClean <= 1 else { throw reader.malformedError }
            self = .ended(id, isClean: isClean == 1)
        case StackMessageTag.question:
            self = .question(StackConnectionID(number: try reader.readUInt64()), try reader.readFourTuple())
        case StackMessageTag.flow:
            self = .flow(StackConnectionID(number: try reader.readUInt64()), try reader.readFourTuple())
        case StackMessageTag.datagram: self = .datagram(try reader.readFourTuple(), try reader.readPayload())
        case StackMessageTag.egress: self = .egress(try EgressReport(&reader))
        case StackMessageTag.counters:
            var counters = StackCounters()
            for field in StackCounters.fields { counters[keyPath: field] = try reader.readUInt64() }
            self = .counters(counters)
        default: throw reader.malformedError
        }
        try reader.expectEnd()
    }
}

extension StackCommand {
    package func encoded() -> [UInt8] {
        switch self {
        case .answer(let id, let answer):
            encodeStackMessage(StackMessageTag.answer) {
                $0.appendBigEndian64(id.number)
                $0.append(answer.rawValue)
            }
        case .serve(let endpoint): encodeStackMessage(StackMessageTag.serve) { $0.append(endpoint) }
        case .withdraw(let endpoint): encodeStackMessage(StackMessageTag.withdraw) { $0.append(endpoint) }
        case .datagram(let tuple, let data): encodedDatagram(tuple, data)
        case .unreachable(let tuple): encodeStackMessage(StackMessageTag.unreachable) { $0.append(tuple) }
        case .reset(let tuple): encodeStackMessage(StackMessageTag.reset) { $0.append(tuple) }
        case .allow(let endpoint, let flowProtocol, let until):
            encodeStackMessage(StackMessageTag.allow) {
                $0.append(endpoint)
                $0.append(flowProtocol.rawValue)
                $0.appendExpiry(until)
            }
        case .revoke(let endpoint, let flowProtocol):
            encodeStackMessage(StackMessageTag.revoke) {
                $0.append(endpoint)
                $0.append(flowProtocol.rawValue)
            }
        case .allowRange(let range, let until):
            encodeStackMessage(StackMessageTag.allowRange) {
                $0.append(range)
                $0.appendExpiry(until)
            }
        case .revokeRange(let range): encodeStackMessage(StackMessageTag.revokeRange) { $0.append(range) }
        case .resetAfterData(let tuple):
            encodeStackMessage(StackMessageTag.resetAfterData) { $0.append(tuple) }
        case .finish(let tuple): encodeStackMessage(StackMessageTag.finish) { $0.append(tuple) }
        case .exchangeEnds: encodeStackMessage(StackMessageTag.exchangeEnds) { _ in }
        case .abandon: encodeStackMessage(StackMessageTag.abandon) { _ in }
        case .settle: encodeStackMessage(StackMessageTag.settle) { _ in }
        case .disown(let tuple): encodeStackMessage(StackMessageTag.disown) { $0.append(tuple) }
        }
    }

    package init(_ bytes: ArraySlice<UInt8>) throws(StackMessageError) {
        var reader = try StackMessageReader(bytes)
        switch reader.kind {
        case StackMessageTag.answer:
            let id = StackConnectionID(number: try reader.readUInt64())
            guard let answer = StackConnectionVerdict(rawValue: try reader.readUInt8()) else {
                throw reader.malformedError
            }
            self = .answer(id, answer)
        case StackMessageTag.serve: self = .serve(try reader.readEndpoint())
        case StackMessageTag.withdraw: self = .withdraw(try reader.readEndpoint())
        case StackMessageTag.datagram: self = .datagram(try reader.readFourTuple(), try reader.readPayload())
        case StackMessageTag.unreachable: self = .unreachable(try reader.readFourTuple())
        case StackMessageTag.reset: self = .reset(try reader.readFourTuple())
        case StackMessageTag.allow:
            self = .allow(
                try reader.readEndpoint(), try reader.readFlowProtocol(), until: try reader.readExpiry())
        case StackMessageTag.revoke: self = .revoke(try reader.readEndpoint(), try reader.readFlowProtocol())
        case StackMessageTag.allowRange:
            self = .allowRange(try reader.readEgressRange(), until: try reader.readExpiry())
        case StackMessageTag.revokeRange: self = .revokeRange(try reader.readEgressRange())
        case StackMessageTag.resetAfterData: self = .resetAfterData(try reader.readFourTuple())
        case StackMessageTag.finish: self = .finish(try reader.readFourTuple())
        case StackMessageTag.exchangeEnds: self = .exchangeEnds
        case StackMessageTag.abandon: self = .abandon
        case StackMessageTag.settle: self = .settle
        case StackMessageTag.disown: self = .disown(try reader.readFourTuple())
        default: throw reader.malformedError
        }
        try reader.expectEnd()
    }
}

extension EgressReport {
    fileprivate func append(to bytes: inout [UInt8]) {
        bytes.append(flowProtocol.rawValue)
        bytes.append(tuple)
        switch event {
        case .opened: bytes.append(StackMessageTag.opened)
        case .refused(let refusal, let attempts):
            bytes += [StackMessageTag.refused, refusal.rawValue]
            bytes.appendBigEndian32(attempts)
        case .closed(let end, let sent, let received, let milliseconds):
            bytes += [StackMessageTag.closed, end.rawValue]
            for value in [sent, received, milliseconds] { bytes.appendBigEndian64(value) }
        }
    }

    fileprivate init(_ reader: inout StackMessageReader) throws(StackMessageError) {
        flowProtocol = try reader.readFlowProtocol()
        tuple = try reader.readFourTuple()
        switch try reader.readUInt8() {
        case StackMessageTag.opened: event = .opened
        case StackMessageTag.refused:
            guard let refusal = Refusal(rawValue: try reader.readUInt8()) else { throw reader.malformedError }
            event = .refused(refusal, attempts: try reader.readUInt32())
        case StackMessageTag.closed:
            guard let end = CloseCause(rawValue: try reader.readUInt8()) else { throw reader.malformedError }
            event = .closed(
                end, sent: try reader.readUInt64(), received: try reader.readUInt64(),
                milliseconds: try reader.readUInt64())
        default: throw reader.malformedError
        }
    }
}

extension StackCounters {
    fileprivate static var fields: [WritableKeyPath<StackCounters, UInt64>] {
        [\.frames, \.malformed, \.spoofed, \.fragments, \.unserved, \.refused, \.unreported]
    }
}

private func encodeStackMessage(
    _ kind: UInt8, room: Int = 0, _ fields: (inout [UInt8]) -> Void
) -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(64 + room)
    bytes.append(StackMessageVersion.current)
    bytes.append(kind)
    fields(&bytes)
    return bytes
}

private func encodedDatagram(_ tuple: FourTuple, _ data: [UInt8]) -> [UInt8] {
    encodeStackMessage(StackMessageTag.datagram, room: data.count) {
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

private struct StackMessageReader {
    let kind: UInt8
    private let bytes: ArraySlice<UInt8>
    private var offset: Int

    init(_ bytes: ArraySlice<UInt8>) throws(StackMessageError) {
        guard bytes.count >= 2 else { throw .empty }
        let version = bytes[bytes.startIndex]
        guard version == StackMessageVersion.current else { throw .version(version) }
        kind = bytes[bytes.startIndex + 1]
        offset = bytes.startIndex + 2
        self.bytes = bytes
    }

    var malformedError: StackMessageError { .malformed(kind: kind) }

    mutating func readUInt8() throws(StackMessageError) -> UInt8 {
        UInt8(truncatingIfNeeded: try readBigEndian(1))
    }
    mutating func readUInt16() throws(StackMessageError) -> UInt16 {
        UInt16(truncatingIfNeeded: try readBigEndian(2))
    }
    mutating func readUInt32() throws(StackMessageError) -> UInt32 {
        UInt32(truncatingIfNeeded: try readBigEndian(4))
    }
    mutating func readUInt64() throws(StackMessageError) -> UInt64 { try readBigEndian(8) }

    mutating func readEndpoint() throws(StackMessageError) -> IPv4Endpoint {
        IPv4Endpoint(IPv4Address(number: try readUInt32()), try readUInt16())
    }

    mutating func readFourTuple() throws(StackMessageError) -> FourTuple {
        FourTuple(source: try readEndpoint(), destination: try readEndpoint())
    }

    mutating func readFlowProtocol() throws(StackMessageError) -> FlowProtocol {
        guard let flowProtocol = FlowProtocol(rawValue: try readUInt8()) else { throw malformedError }
        return flowProtocol
    }

    mutating func readExpiry() throws(StackMessageError) -> MonotonicTime? {
        let number = try readUInt64()
        return number == .max ? nil : MonotonicTime(nanoseconds: number)
    }

    mutating func readEgressRange() throws(StackMessageError) -> EgressRange {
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
    mutating func readPayload() throws(StackMessageError) -> [UInt8] {
        defer { offset = bytes.endIndex }
        guard bytes.endIndex - offset <= Limits.datagramBytesMaximum else { throw malformedError }
        return Array(bytes[offset...])
    }

    func expectEnd() throws(StackMessageError) {
        guard offset == bytes.endIndex else { throw malformedError }
    }

    private mutating func readBigEndian(_ count: Int) throws(StackMessageError) -> UInt64 {
        guard bytes.endIndex - offset >= count else { throw malformedError }
        defer { offset += count }
        return bytes[offset..<offset + count].reduce(0) { $0 << 8 | UInt64($1) }
    }
}
