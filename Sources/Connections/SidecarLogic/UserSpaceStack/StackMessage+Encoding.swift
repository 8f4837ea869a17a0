// The encoding of the messages in StackMessage.swift.

import Identity
import Primitives
import Workloads

private enum Kind {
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
        case .ready: return stackMessage(Kind.ready) { _ in }
        case .settled: return stackMessage(Kind.settled) { _ in }
        case .backlog(let connections, let bytes):
            return stackMessage(Kind.backlog) {
                $0.appendBigEndian32(connections)
                $0.appendBigEndian32(bytes)
            }
        case .ended(let id, let isClean):
            return stackMessage(Kind.ended) {
                $0.appendBigEndian64(id.number)
                $0.append(isClean ? 1 : 0)
            }
        case .question(let id, let tuple):
            return stackMessage(Kind.question) {
                $0.appendBigEndian64(id.number)
                $0.append(tuple)
            }
        case .flow(let id, let tuple):
            return stackMessage(Kind.flow) {
                $0.appendBigEndian64(id.number)
                $0.append(tuple)
            }
        case .datagram(let tuple, let data): return encodedDatagram(tuple, data)
        case .egress(let report): return stackMessage(Kind.egress) { report.append(to: &$0) }
        case .counters(let counters):
            return stackMessage(Kind.counters) {
                for field in StackCounters.fields { $0.appendBigEndian64(counters[keyPath: field]) }
            }
        }
    }

    package init(_ bytes: ArraySlice<UInt8>) throws(StackMessageError) {
        var reader = try StackReader(bytes)
        switch reader.kind {
        case Kind.ready: self = .ready
        case Kind.settled: self = .settled
        case Kind.backlog: self = .backlog(connections: try reader.uint32(), bytes: try reader.uint32())
        case Kind.ended:
            let id = StackConnectionID(number: try reader.uint64())
            let isClean: UInt8 = try reader.uint8()
            guard isClean <= 1 else { throw reader.malformedError }
            self = .ended(id, isClean: isClean == 1)
        case Kind.question:
            self = .question(StackConnectionID(number: try reader.uint64()), try reader.tuple())
        case Kind.flow: self = .flow(StackConnectionID(number: try reader.uint64()), try reader.tuple())
        case Kind.datagram: self = .datagram(try reader.tuple(), try reader.readPayload())
        case Kind.egress: self = .egress(try EgressReport(&reader))
        case Kind.counters:
            var counters = StackCounters()
            for field in StackCounters.fields { counters[keyPath: field] = try reader.uint64() }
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
            stackMessage(Kind.answer) {
                $0.appendBigEndian64(id.number)
                $0.append(answer.rawValue)
            }
        case .serve(let endpoint): stackMessage(Kind.serve) { $0.append(endpoint) }
        case .withdraw(let endpoint): stackMessage(Kind.withdraw) { $0.append(endpoint) }
        case .datagram(let tuple, let data): encodedDatagram(tuple, data)
        case .unreachable(let tuple): stackMessage(Kind.unreachable) { $0.append(tuple) }
        case .reset(let tuple): stackMessage(Kind.reset) { $0.append(tuple) }
        case .allow(let endpoint, let flowProtocol, let until):
            stackMessage(Kind.allow) {
                $0.append(endpoint)
                $0.append(flowProtocol.rawValue)
                $0.append(until)
            }
        case .revoke(let endpoint, let flowProtocol):
            stackMessage(Kind.revoke) {
                $0.append(endpoint)
                $0.append(flowProtocol.rawValue)
            }
        case .allowRange(let range, let until):
            stackMessage(Kind.allowRange) {
                $0.append(range)
                $0.append(until)
            }
        case .revokeRange(let range): stackMessage(Kind.revokeRange) { $0.append(range) }
        case .resetAfterData(let tuple): stackMessage(Kind.resetAfterData) { $0.append(tuple) }
        case .finish(let tuple): stackMessage(Kind.finish) { $0.append(tuple) }
        case .exchangeEnds: stackMessage(Kind.exchangeEnds) { _ in }
        case .abandon: stackMessage(Kind.abandon) { _ in }
        case .settle: stackMessage(Kind.settle) { _ in }
        case .disown(let tuple): stackMessage(Kind.disown) { $0.append(tuple) }
        }
    }

    package init(_ bytes: ArraySlice<UInt8>) throws(StackMessageError) {
        var reader = try StackReader(bytes)
        switch reader.kind {
        case Kind.answer:
            let id = StackConnectionID(number: try reader.uint64())
            guard let answer = StackAnswer(rawValue: try reader.uint8()) else { throw reader.malformedError }
            self = .answer(id, answer)
        case Kind.serve: self = .serve(try reader.endpoint())
        case Kind.withdraw: self = .withdraw(try reader.endpoint())
        case Kind.datagram: self = .datagram(try reader.tuple(), try reader.readPayload())
        case Kind.unreachable: self = .unreachable(try reader.tuple())
        case Kind.reset: self = .reset(try reader.tuple())
        case Kind.allow:
            self = .allow(
                try reader.endpoint(), try reader.flowProtocol(), until: try reader.readExpiry())
        case Kind.revoke: self = .revoke(try reader.endpoint(), try reader.flowProtocol())
        case Kind.allowRange:
            self = .allowRange(try reader.range(), until: try reader.readExpiry())
        case Kind.revokeRange: self = .revokeRange(try reader.range())
        case Kind.resetAfterData: self = .resetAfterData(try reader.tuple())
        case Kind.finish: self = .finish(try reader.tuple())
        case Kind.exchangeEnds: self = .exchangeEnds
        case Kind.abandon: self = .abandon
        case Kind.settle: self = .settle
        case Kind.disown: self = .disown(try reader.tuple())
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
        case .opened: bytes.append(Kind.opened)
        case .refused(let refusal, let attempts):
            bytes += [Kind.refused, refusal.rawValue]
            bytes.appendBigEndian32(attempts)
        case .closed(let end, let sent, let received, let milliseconds):
            bytes += [Kind.closed, end.rawValue]
            for value in [sent, received, milliseconds] { bytes.appendBigEndian64(value) }
        }
    }

    fileprivate init(_ reader: inout StackReader) throws(StackMessageError) {
        flowProtocol = try reader.flowProtocol()
        tuple = try reader.tuple()
        switch try reader.uint8() {
        case Kind.opened: event = .opened
        case Kind.refused:
            guard let refusal = Refusal(rawValue: try reader.uint8()) else { throw reader.malformedError }
            event = .refused(refusal, attempts: try reader.uint32())
        case Kind.closed:
            guard let end = CloseCause(rawValue: try reader.uint8()) else { throw reader.malformedError }
            event = .closed(
                end, sent: try reader.uint64(), received: try reader.uint64(),
                milliseconds: try reader.uint64())
        default: throw reader.malformedError
        }
    }
}

extension StackCounters {
    fileprivate static var fields: [WritableKeyPath<StackCounters, UInt64>] {
        [\.frames, \.malformed, \.spoofed, \.fragments, \.unserved, \.refused, \.unreported]
    }
}

private func stackMessage(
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
    stackMessage(Kind.datagram, room: data.count) {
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
    fileprivate mutating func append(_ until: MonotonicTime?) {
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

private struct StackReader {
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

    mutating func uint8() throws(StackMessageError) -> UInt8 {
        UInt8(truncatingIfNeeded: try readBigEndian(1))
    }
    mutating func uint16() throws(StackMessageError) -> UInt16 {
        UInt16(truncatingIfNeeded: try readBigEndian(2))
    }
    mutating func uint32() throws(StackMessageError) -> UInt32 {
        UInt32(truncatingIfNeeded: try readBigEndian(4))
    }
    mutating func uint64() throws(StackMessageError) -> UInt64 { try readBigEndian(8) }

    mutating func endpoint() throws(StackMessageError) -> IPv4Endpoint {
        IPv4Endpoint(IPv4Address(number: try uint32()), try uint16())
    }

    mutating func tuple() throws(StackMessageError) -> FourTuple {
        FourTuple(source: try endpoint(), destination: try endpoint())
    }

    mutating func flowProtocol() throws(StackMessageError) -> FlowProtocol {
        guard let flowProtocol = FlowProtocol(rawValue: try uint8()) else { throw malformedError }
        return flowProtocol
    }

    mutating func readExpiry() throws(StackMessageError) -> MonotonicTime? {
        let number = try uint64()
        return number == .max ? nil : MonotonicTime(nanoseconds: number)
    }

    mutating func range() throws(StackMessageError) -> EgressRange {
        let kind = try uint8()
        let address = try uint32()
        let length = try uint8()
        let first = try uint16()
        let last = try uint16()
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
