import Primitives
import Testing

@testable import Workloads

@Suite struct ProgramOrderTests {
    static var order: ProgramExecRequest {
        var order = ProgramExecRequest(words: [Array("ls".utf8), [], [0xFF, 0x20]])
        order.environment = [Array("A=b".utf8)]
        order.directory = Array("/tmp".utf8)
        order.hasTerminal = true
        order.run = "web"
        order.stopSignal = 3
        return order
    }

    static let seeds: [[UInt8]] = [
        order.encoded(), ProgramExecRequest(words: [[1]]).encoded(), ProgramControlMessage.begin.encoded(),
        ProgramControlMessage.signal(15, toGroup: true).encoded(),
        ProgramControlMessage.follow("web").encoded(),
        ProgramExecResult.ended(waitStatus: -1).encoded(),
        ProgramExecResult.notStarted(what: "no", fix: "", exitCode: 127).encoded(),
    ]

    @Test("orders, requests and reports are read as they were written")
    func messages() throws {
        for order in [Self.order, ProgramExecRequest(words: [[1]])] {
            #expect(try ProgramExecRequest(canonical: order.encoded()) == order)
        }
        for request in [
            ProgramControlMessage.begin, .follow("web"), .signal(1, toGroup: false),
            .signal(64, toGroup: true),
        ] {
            #expect(try ProgramControlMessage(canonical: request.encoded()) == request)
        }
        for report in [
            ProgramExecResult.ended(waitStatus: 9), .notStarted(what: "a", fix: "b", exitCode: 125),
        ] { #expect(try ProgramExecResult(canonical: report.encoded()) == report) }
    }

    @Test(
        "an order with no program or with a NUL byte is refused, as is an out-of-range signal")
    func refuses() {
        for words in [[], [[]], [[65, 0, 66]]] as [[[UInt8]]] {
            #expect(throws: VersionedCBORFields.DecodingFailure.self) {
                try ProgramExecRequest(canonical: ProgramExecRequest(words: words).encoded())
            }
        }
        for number in [0, 65] as [Int32] {
            #expect(throws: CBORError.self) {
                try ProgramControlMessage(
                    canonical: ProgramControlMessage.signal(number, toGroup: true).encoded())
            }
        }
    }
}

enum ProgramOrderProperties {
    /// A parsed value is written as the same bytes, and can be given to the system.
    @Sendable static func check(_ bytes: [UInt8]) {
        if let order = try? ProgramExecRequest(canonical: bytes) {
            precondition((try? ProgramExecRequest(canonical: order.encoded())) == order)
            precondition(!order.words[0].isEmpty && !order.words.joined().contains(0))
        }
        if let request = try? ProgramControlMessage(canonical: bytes) {
            precondition(request.encoded() == bytes)
        }
        if let report = try? ProgramExecResult(canonical: bytes) { precondition(report.encoded() == bytes) }
    }
}
