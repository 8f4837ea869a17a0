import Identity
import NIOCore
import NIOEmbedded
import Primitives
import Testing
import Workloads

@testable import Sidecar

@Suite("Name service")
struct NameServiceTests {
    @Test("a question over TCP reaches the core, however it is cut, and its answer has its length before it")
    func stream() throws {
        let fixture = NameFixture()
        let message = [0, UInt8(NameFixture.question.count)] + NameFixture.question
        for byte in message { try fixture.channel.writeInbound(ByteBuffer(bytes: [byte])) }
        #expect(fixture.asked.map(\.1) == [NameServiceQuery(kind: .a, name: "web.mesh", type: 1)])
        fixture.service.respond(to: fixture.asked[0].0, withAnswer: .address(IPAddress(v4: 0xC612_0102)))
        var answer = try #require(try fixture.channel.readOutbound(as: ByteBuffer.self))
        let length = answer.readInteger(as: UInt16.self)
        #expect(length.map(Int.init) == answer.readableBytes)
        let bytes = Array(answer.readableBytesView)
        #expect(bytes.prefix(2) == [0x12, 0x34])
        #expect(bytes.suffix(4) == [198, 18, 1, 2])
    }

    @Test("equal questions on a connection are looked up once, and each gets its answer")
    func twoInOne() throws {
        let fixture = NameFixture()
        let message = [0, UInt8(NameFixture.question.count)] + NameFixture.question
        try fixture.channel.writeInbound(ByteBuffer(bytes: message + message))
        #expect(fixture.asked.count == 1)
        fixture.service.respond(to: fixture.asked[0].0, withAnswer: .nameError)
        for _ in 0..<2 { #expect(try fixture.channel.readOutbound(as: ByteBuffer.self) != nil) }
    }

    @Test("retransmissions get one answer, and a retry from another socket joins the lookup")
    func retransmissions() {
        let fixture = NameFixture()
        for port: UInt16 in [1, 1, 1, 2] { fixture.ask("web", fromPort: port) }
        #expect(fixture.asked.count == 1)
        fixture.service.respond(to: fixture.asked[0].0, withAnswer: .nameError)
        #expect(fixture.answers.map(\.port) == [1, 2])
        fixture.ask("web", fromPort: 1)
        #expect(fixture.asked.count == 2)
    }

    @Test("a flood of queries for one unanswered name drops its oldest askers, and delays no other name")
    func crowd() {
        let fixture = NameFixture()
        fixture.ask("early", fromPort: 1)
        for port in 1...60_000 { fixture.ask("silent", fromPort: UInt16(port)) }
        fixture.ask("late", fromPort: 2)
        #expect(fixture.asked.map(\.1.name) == ["early", "silent", "late"])
        for index in [0, 2] { fixture.service.respond(to: fixture.asked[index].0, withAnswer: .nameError) }
        #expect(fixture.answers.map(\.port) == [1, 2])
        fixture.service.respond(to: fixture.asked[1].0, withAnswer: .serverFailure)
        #expect(fixture.answers.count <= Limits.nameAskersMaximum && fixture.answers.last?.port == 60_000)
        #expect(fixture.answers.count + Int(fixture.service.refusedCount) == 60_002)
    }

    @Test("the askers of a closed connection are forgotten")
    func closedConnection() throws {
        var waiting = PendingDNSQueries<Int>()
        let connection = PendingDNSQueries<Int>.ClientSource.connection(ObjectIdentifier(NameFixture.self))
        let message = try DNSQuestion(reading: NameFixture.question)
        let question = NameServiceQuery(kind: .a, name: "web.mesh")
        _ = waiting.add(question, for: .init(origin: connection, message: message, reply: 1))
        _ = waiting.add(question, for: .init(origin: .datagram(nil), message: message, reply: 2))
        waiting.removeClients(from: connection)
        #expect(waiting.askerCount == 1)
        #expect(waiting.removeQuery(DNSQueryID(number: 1)).map(\.reply) == [2])
    }

    @Test("a malformed query gets FORMERR, or is dropped if it has no header")
    func malformed() throws {
        let fixture = NameFixture()
        fixture.service.handleQuery([1, 2, 3], .stream(fixture.channel))
        #expect(try fixture.channel.readOutbound(as: ByteBuffer.self) == nil)
        fixture.service.handleQuery(Array(NameFixture.question.prefix(14)), .stream(fixture.channel))
        let answer = try #require(try fixture.channel.readOutbound(as: ByteBuffer.self))
        #expect(Array(answer.readableBytesView)[5] & 0x0F == DNSResponseCode.formatError)
        #expect(fixture.asked.isEmpty)
    }

    @Test("a question past the limit fails at once, and is counted")
    func limit() throws {
        let fixture = NameFixture()
        for number in 0..<Limits.nameQueriesMaximum { fixture.ask("n\(number)", fromPort: 1) }
        #expect(fixture.asked.count == Limits.nameQueriesMaximum && fixture.service.refusedCount == 0)
        fixture.ask("web", fromPort: 2)
        #expect(fixture.asked.count == Limits.nameQueriesMaximum && fixture.service.refusedCount == 1)
        #expect(fixture.answers.map(\.code) == [DNSResponseCode.serverFailure])
        fixture.service.respond(to: fixture.asked[0].0, withAnswer: .nameError)
        fixture.ask("web", fromPort: 2)
        #expect(fixture.asked.count == Limits.nameQueriesMaximum + 1)
    }

    @Test("an answer that nobody waits for is dropped")
    func stray() throws {
        let fixture = NameFixture()
        fixture.service.respond(to: DNSQueryID(number: 9), withAnswer: .nameError)
        #expect(try fixture.channel.readOutbound(as: ByteBuffer.self) == nil)
    }
}

/// A service with one TCP connection, and what it asked.
private final class NameFixture {
    let channel: EmbeddedChannel
    private(set) var service: DNSServer!
    private(set) var asked: [(DNSQueryID, NameServiceQuery)] = []
    private(set) var answers: [(port: UInt16, code: UInt8)] = []

    /// `web.mesh`, type A, with recursion desired.
    static let question: [UInt8] =
        [0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0] + [3] + Array("web".utf8) + [4] + Array("mesh".utf8)
        + [0, 0, 1, 0, 1]

    init() {
        channel = EmbeddedChannel()
        service = DNSServer(loop: channel.eventLoop) { [unowned self] in asked.append(($0, $1)) }
        try! channel.pipeline.syncOperations.addHandler(TCPQueryHandler(service))
    }

    /// Asks for the address of a name with one label, by UDP.
    func ask(_ label: String, fromPort port: UInt16) {
        let message =
            NameFixture.question.prefix(12) + [UInt8(label.utf8.count)] + label.utf8 + [0, 0, 1, 0, 1]
        service.handleQuery(
            Array(message),
            .frames(Endpoint(IPAddress(v4: 1), port)) { [unowned self] in answers.append((port, $0[3] & 0x0F))
            })
    }
}
