import Identity
import Primitives
import SeededInput
import SidecarLogic
import Testing
import Workloads

@Suite("Messages between sidecar and user-space stack")
struct StackMessageTests {
    static let tuple = FourTuple(
        source: IPv4Endpoint(IPv4Address(198, 18, 5, 6), 40_000),
        destination: IPv4Endpoint(IPv4Address(198, 18, 7, 8), 80))

    static var reports: [UserSpaceStackReport] {
        var counters = UserSpaceStackFrameCounters()
        counters.frames = 1
        counters.unreported = .max
        return [
            .backlog(connections: 1, bytes: .max),
            .ended(UserSpaceStackConnectionID(number: 3), isClean: true),
            .ended(UserSpaceStackConnectionID(number: 3), isClean: false), .ready, .settled,
            .question(UserSpaceStackConnectionID(number: 1), tuple),
            .flow(UserSpaceStackConnectionID(number: .max), tuple),
            .datagram(tuple, []), .datagram(tuple, [1, 2, 3]), .counters(counters),
            .egress(EgressFlowReport(.tcp, tuple, .opened)),
            .egress(EgressFlowReport(.udp, tuple, .refused(.limit, attempts: .max))),
            .egress(
                EgressFlowReport(.tcp, tuple, .closed(.revoked, sent: 1, received: .max, milliseconds: 3))),
        ]
    }

    static var commands: [UserSpaceStackCommand] {
        [
            .answer(UserSpaceStackConnectionID(number: 7), .open),
            .answer(UserSpaceStackConnectionID(number: 7), .wait),
            .exchangeEnds, .abandon, .finish(tuple), .resetAfterData(tuple),
            .settle, .disown(tuple), .serve(tuple.destination), .withdraw(tuple.destination),
            .datagram(tuple, [9]), .unreachable(tuple), .reset(tuple),
            .allow(tuple.destination, .tcp, until: nil),
            .allow(tuple.destination, .udp, until: MonotonicTime(nanoseconds: 5)),
            .revoke(tuple.destination, .tcp),
            .allowRange(EgressRange(.outside, .allPorts), until: nil),
            .allowRange(EgressRange(.lan, 80...90), until: MonotonicTime(nanoseconds: 5)),
            .revokeRange(EgressRange(.network(IPNetwork(IPAddress(v4: 0x0A00_0000), 8)), 443...443)),
        ]
    }

    @Test("reports and commands survive their encoding, within the limit")
    func roundTrip() throws {
        for report in Self.reports { #expect(try UserSpaceStackReport(report.encoded()[...]) == report) }
        for command in Self.commands { #expect(try UserSpaceStackCommand(command.encoded()[...]) == command) }
        let largest = UserSpaceStackReport.datagram(
            Self.tuple, Array(repeating: 1, count: Limits.datagramBytesMaximum))
        #expect(try UserSpaceStackReport(largest.encoded()[...]) == largest)
        #expect(largest.encoded().count <= Limits.stackMessageBytesMaximum)
    }

    @Test("a datagram longer than UDP carries is refused")
    func datagramIsBounded() {
        let bytes = Array(repeating: UInt8(1), count: Limits.datagramBytesMaximum + 1)
        #expect(throws: UserSpaceStackMessageError.malformed(kind: 4)) {
            try UserSpaceStackReport(UserSpaceStackReport.datagram(Self.tuple, bytes).encoded()[...])
        }
        #expect(throws: UserSpaceStackMessageError.malformed(kind: 4)) {
            try UserSpaceStackCommand(UserSpaceStackCommand.datagram(Self.tuple, bytes).encoded()[...])
        }
    }

    @Test("another version, a missing or an added byte, and the other direction's kinds are refused")
    func flaws() {
        #expect(throws: UserSpaceStackMessageError.empty) { try UserSpaceStackReport([1]) }
        #expect(throws: UserSpaceStackMessageError.version(2)) { try UserSpaceStackReport([2, 1]) }
        for report in Self.reports {
            let bytes = report.encoded()
            if case .datagram = report { continue }
            #expect(throws: UserSpaceStackMessageError.self) { try UserSpaceStackReport(bytes.dropLast()) }
            #expect(throws: UserSpaceStackMessageError.malformed(kind: bytes[1])) {
                try UserSpaceStackReport(bytes + [0])
            }
            #expect(throws: UserSpaceStackMessageError.malformed(kind: bytes[1])) {
                try UserSpaceStackCommand(bytes[...])
            }
        }
        for command in Self.commands {
            let bytes = command.encoded()
            if case .datagram = command { continue }
            #expect(throws: UserSpaceStackMessageError.self) { try UserSpaceStackCommand(bytes.dropLast()) }
            #expect(throws: UserSpaceStackMessageError.malformed(kind: bytes[1])) {
                try UserSpaceStackCommand(bytes + [0])
            }
            #expect(throws: UserSpaceStackMessageError.malformed(kind: bytes[1])) {
                try UserSpaceStackReport(bytes[...])
            }
        }
    }

    @Test("no bytes break either reader, and what is read has one encoding")
    func mutation() {
        var numbers = SeededNumbers(state: 5)
        let samples = Self.reports.map { $0.encoded() } + Self.commands.map { $0.encoded() }
        for round in 0..<30_000 {
            let bytes = numbers.mutated(samples[round % samples.count])
            if let report = try? UserSpaceStackReport(bytes[...]) { #expect(report.encoded() == bytes) }
            if let command = try? UserSpaceStackCommand(bytes[...]) { #expect(command.encoded() == bytes) }
        }
    }
}
