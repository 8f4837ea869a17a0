import Foundation
import NIOCore
import Primitives
import SeededInput
import SidecarProtocol
import Testing
import Workloads

@testable import Sidecar

extension HTTP1ConnectionStateMachine {
    fileprivate static let start = MonotonicTime(nanoseconds: 0)

    fileprivate convenience init() {
        self.init(
            HTTPRequestPermissions(
                caller: "a/b", rules: try! RequestRule.parseList(["GET /ok/*", "POST /ok/*", "HEAD /ok/*"])))
    }

    /// Texts have `|` for CRLF.
    fileprivate static func bytes(_ text: String) -> [UInt8] {
        Array(text.replacingOccurrences(of: "|", with: "\r\n").utf8)
    }

    fileprivate func send(_ bytes: [UInt8], step: Int = .max, fromProgram: Bool = false) {
        for offset in stride(from: 0, to: bytes.count, by: step) {
            bytes[offset...].prefix(step).withUnsafeBytes {
                if fromProgram {
                    receiveFromProgram($0, at: Self.start)
                } else {
                    receiveFromCaller($0, at: Self.start)
                }
            }
        }
    }

    fileprivate func ask(_ text: String, step: Int = .max) { send(Self.bytes(text), step: step) }
    fileprivate func answer(_ text: String, step: Int = .max) {
        send(Self.bytes(text), step: step, fromProgram: true)
    }
    fileprivate var forwarded: String {
        String(buffer: toProgram).replacingOccurrences(of: "\r\n", with: "|")
    }
    fileprivate var returned: String { String(buffer: toCaller).replacingOccurrences(of: "\r\n", with: "|") }
    fileprivate var statuses: [String] {
        returned.components(separatedBy: "HTTP/1.1 ").dropFirst().map { String($0.prefix(3)) }
    }
}

@Suite("An HTTP connection")
struct HTTPExchangeTests {
    private static let get = "GET /ok/1 HTTP/1.1|Host: h||"
    private static let denied = "GET /secret HTTP/1.1|Host: h||"
    private static let upgrade =
        "GET /ok/ws HTTP/1.1|Connection: keep-alive, Upgrade|Upgrade: h2c, WebSocket||"
    private static let chunked =
        "POST /ok/1 HTTP/1.1|mesh-caller: x|Mesh.Caller: x|Empty:|Connection: Mesh-Caller, Hop, Transfer-Encoding|Hop: 1|"
        + "Content_Length: 9|Transfer-Encoding: Chunked||1;a=b|x|0|MESH_CALLER: x|Sum: 1||"
    private static let ok = "HTTP/1.1 200 Fine|content-length: 2||hi"

    @Test("no client can set or remove the caller's header", arguments: [1, 7, .max])
    func caller(step: Int) {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask(Self.chunked, step: step)
        #expect(
            exchange.forwarded
                == "POST /ok/1 HTTP/1.1|Transfer-Encoding: chunked|Mesh-Caller: a/b|Empty: ||1|x|0|Sum: 1||")
    }

    @Test(
        "every method in capital letters passes the parser",
        arguments: RequestMethod.common.union(["LIST", "X_1"]))
    func methods(_ method: String) {
        let exchange = HTTP1ConnectionStateMachine(HTTPRequestPermissions(caller: "a/b", rules: nil))
        exchange.ask("\(method) /../é HTTP/1.1||")
        #expect(exchange.forwarded == "\(method) /../é HTTP/1.1|Mesh-Caller: a/b||")
    }

    @Test("pipelined requests are answered in order, and a FIN waits for the last", arguments: [1, .max])
    func pipelining(step: Int) {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask(Self.get + "PUT /ok/1 HTTP/1.1|Content-Length: 3||abc" + Self.get, step: step)
        exchange.handleCallerEOF()
        #expect(exchange.statuses == [] && exchange.programEnding == nil)
        for _ in 0..<2 { exchange.answer(Self.ok, step: step) }
        #expect(exchange.statuses == ["200", "403", "200"] && exchange.programEnding == .finish)
        #expect(
            exchange.forwarded == String(repeating: "GET /ok/1 HTTP/1.1|Host: h|Mesh-Caller: a/b||", count: 2)
        )
    }

    @Test(
        "a response passes byte for byte, and its end is found",
        arguments: [
            ok, "HTTP/1.1 103 Early|Link: a||HTTP/1.1 100 Go||" + ok, "HTTP/1.1 304 Same|Content-Length: 5||",
            "HTTP/1.1 200|Transfer-Encoding: chunked||1;a|x|0|Sum: 1||",
            "HTTP/1.1 200 OK\nContent-Length: 1\n\nx",
            "HTTP/1.1 200 OK|Folded: a| b|Content-Length: 0||",
            "HTTP/1.1  200 OK|Content-Length: 1|content-length: 1, 1||x",
            "HTTP/1.1 200 OK|Origin : *|: a|a b: c|é: d|no colon|Content-Length: 0||",
            "HTTP/1.1 204 None|Transfer-Encoding: chunked||0||",
            "HTTP/1.1 204 None|Transfer-Encoding: chunked||",
        ], [1, .max])
    func responses(_ response: String, step: Int) {
        let exchange = HTTP1ConnectionStateMachine()
        for _ in 0..<2 {
            exchange.ask(Self.get)
            exchange.answer(response, step: step)
        }
        #expect(
            exchange.returned == response + response && exchange.callerEnding == nil
                && exchange.events.count == 2)
    }

    @Test(
        "a response whose end is ambiguous becomes a 502, with a record of the reason",
        arguments: [
            "Content-Length: 1|Content-Length: 2", "Content-Length : 1", "Content-Length: 1| 2",
            "Content-Length: x",
        ],
        [1, .max])
    func ambiguousResponse(_ fields: String, step: Int) {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask(Self.get)
        exchange.answer("HTTP/1.1 200 OK|\(fields)||x", step: step)
        #expect(exchange.statuses == ["502"])
        guard case .refused("GET /ok/1", .failure(let reason), true)? = exchange.events.first else {
            Issue.record("no record: \(exchange.events)")
            return
        }
        #expect(reason.contains("Content-Length") && exchange.returned.contains(reason))
    }

    @Test(
        "the client learns that mesh closes the connection after a body that the program may ignore",
        arguments: ["GET", "FOO"])
    func announcedClose(_ method: String) {
        let exchange = HTTP1ConnectionStateMachine(HTTPRequestPermissions(caller: "a/b", rules: nil))
        exchange.ask("\(method) / HTTP/1.1|Content-Length: 1||x")
        exchange.answer(Self.ok, step: 3)
        #expect(
            exchange.returned == "HTTP/1.1 200 Fine|Connection: close|content-length: 2||hi"
                && exchange.isClosed)
    }

    @Test(
        "an ambiguous request never reaches the program",
        arguments: [
            "Host: a|Host: b", "Content-Length: 1|Transfer-Encoding: chunked",
            "Content-Length: 1|Content-Length: 1",
            "Transfer-Encoding: gzip, chunked", "Transfer-Encoding:", "Content-Length: +1",
            "Content-Length : 1",
            "Connection : close", "A: b\nC: d", "A: b| c", "Content-Length: 18446744073709551615",
        ])
    func malformed(_ fields: String) {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask("POST /ok/1 HTTP/1.1|\(fields)||" + Self.get)
        #expect(exchange.statuses == ["400"] && exchange.forwarded == "" && exchange.isClosed)
        #expect(
            exchange.events.contains {
                if case .refused("POST /ok/1", .failure, true) = $0 { true } else { false }
            })
    }

    @Test("a high byte after the target is refused", arguments: ["GET /ok/1|é", "GET /ok/1 é"], [1, .max])
    func highByte(_ request: String, step: Int) {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask(request, step: step)
        #expect(exchange.statuses == ["400"] && exchange.forwarded == "")
    }

    @Test("a head may reach each limit, but not exceed it", arguments: [0, 1])
    func limits(excess: Int) {
        let filler = String(repeating: "a", count: Limits.requestHeadBytesMaximum - 27 + excess)
        for fields in [
            "A: \(filler)|", String(repeating: "A: b|", count: Limits.requestFieldsMaximum + excess),
        ] {
            let exchange = HTTP1ConnectionStateMachine()
            exchange.ask("GET /ok/1 HTTP/1.1|\(fields)|", step: 1_000)
            #expect(
                exchange.statuses == (excess == 0 ? [] : ["431"])
                    && exchange.forwarded.isEmpty == (excess == 1))
        }
    }

    @Test("only an incomplete head times out")
    func timeout() {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask("|")
        exchange.failIfHeadTimedOut(at: HTTP1ConnectionStateMachine.start + .seconds(600))
        exchange.ask("GET /")
        exchange.failIfHeadTimedOut(at: HTTP1ConnectionStateMachine.start + .seconds(59))
        #expect(!exchange.isClosed)
        exchange.failIfHeadTimedOut(at: HTTP1ConnectionStateMachine.start + .seconds(60))
        #expect(exchange.statuses == ["408"])
    }

    @Test(
        "bytes pass unchecked only after the program has accepted a WebSocket",
        arguments: [
            (upgrade, "HTTP/1.1 101 Yes||", ["101"]), (upgrade, ok, ["200", "403"]),
            (get, "HTTP/1.1 101 Yes||", ["502"]),
        ])
    func tunnel(_ request: String, _ response: String, _ statuses: [String]) {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask(request + Self.denied)
        exchange.answer(response)
        #expect(exchange.statuses == statuses && !exchange.forwarded.contains("h2c"))
        #expect(exchange.forwarded.contains("secret") == (statuses == ["101"]))
    }

    @Test("a body that the program may ignore can't become a request")
    func smuggling() {
        let (bodiless, declined, twice) = (
            HTTP1ConnectionStateMachine(), HTTP1ConnectionStateMachine(), HTTP1ConnectionStateMachine()
        )
        bodiless.ask("GET /ok/1 HTTP/1.1|Content-Length: 33||" + Self.denied)
        #expect(bodiless.forwarded.contains("|Connection: close|"))
        declined.ask("POST /ok/1 HTTP/1.1|Expect: 100-continue|Content-Length: 33||")
        declined.answer(Self.ok)
        declined.ask(Self.denied)
        #expect(!declined.forwarded.contains("secret"))
        twice.ask(Self.get + Self.get)
        twice.answer(Self.ok + Self.ok)
        #expect(twice.statuses == ["200"] && twice.isClosed)
    }

    @Test(
        "a request that loses its rule ends, and one that keeps a rule continues",
        arguments: ["HTTP/1.1 2", "HTTP/1.1 200 OK||a"])
    func withdrawal(_ response: String) throws {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask(Self.get)
        exchange.answer(response)
        exchange.applyRequestPermissions(
            HTTPRequestPermissions(caller: "a/b", rules: try RequestRule.parseList(["* /ok/1"])))
        #expect(!exchange.isClosed)
        exchange.applyRequestPermissions(HTTPRequestPermissions(caller: "a/b", rules: []))
        #expect(
            exchange.programEnding == .reset
                && exchange.events.contains(.refused(request: "GET /ok/1", .noRule)))
        #expect(response.contains("OK") ? exchange.callerEnding == .reset : exchange.statuses == ["403"])
    }

    @Test("a caller that doesn't read its refusals isn't read either")
    func backpressure() {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.ask(Self.denied)
        #expect(!exchange.wantsCallerInput)
    }

    /// Answers each request that the program gets, and returns all that it got.
    private static func serve(_ bytes: [UInt8], step: Int) -> HTTP1ConnectionStateMachine {
        let exchange = HTTP1ConnectionStateMachine()
        exchange.send(bytes, step: step)
        var seen = 0
        while exchange.toProgram.readableBytes > seen {
            seen = exchange.toProgram.readableBytes
            exchange.answer(ok)
        }
        return exchange
    }

    @Test(
        "a byte above 127 after the target is refused in the same way, however the request is split",
        arguments: ["\né", "\n\né", "\naé", "|é", "||é", " é", " Hé"])
    func byteAfterTarget(_ ending: String) {
        let bytes = HTTP1ConnectionStateMachine.bytes("POST /ok/é?\(ending) HTTP/1.0|Content-Length: 2||ab")
        let whole = Self.serve(bytes, step: .max)
        #expect(whole.statuses == ["400"] && whole.forwarded.isEmpty)
        for step in 1..<bytes.count {
            #expect(Self.serve(bytes, step: step).events == whole.events, "\(step)")
        }
    }

    @Test("whatever a caller sends, the program gets only well-formed, allowed requests")
    func mutations() throws {
        let requests: Mutations.Property = (
            "requests",
            { bytes in
                let first = Self.serve(bytes, step: .max)
                let second = Self.serve(Array(buffer: first.toProgram), step: .max)
                precondition(second.statuses.allSatisfy { $0 == "200" }, first.forwarded)
                precondition(Self.serve(bytes, step: 3).events == first.events, "\(bytes)")
                let head = String(buffer: first.toProgram).components(separatedBy: "\r\n\r\n")[0].components(
                    separatedBy: "\r\n")
                precondition(head.allSatisfy { !$0.utf8.contains(10) && !$0.utf8.contains(13) })
                precondition(
                    head == [""]
                        || head.filter { $0.lowercased().hasPrefix("mesh-caller:") } == ["Mesh-Caller: a/b"])
            }
        )
        let seeds = [
            Self.chunked + Self.denied, Self.upgrade + Self.get,
            "POST /ok/é?é HTTP/1.0|Content-Length: 2||ab" + Self.get,
        ]
        try Mutations.check(
            "requests", of: [requests], from: seeds.map(HTTP1ConnectionStateMachine.bytes),
            rounds: Mutations.rounds / 4)
        let responses: Mutations.Property = (
            "responses",
            { bytes in
                let exchange = HTTP1ConnectionStateMachine()
                exchange.ask(Self.upgrade)
                exchange.send(bytes, step: 5, fromProgram: true)
                precondition(
                    bytes.starts(with: exchange.toCaller.readableBytesView) || exchange.statuses.last == "502"
                )
            }
        )
        let answers = [
            "HTTP/1.1 100 Go||" + Self.ok, "HTTP/1.1 101 Yes||a",
            "HTTP/1.1 200|Transfer-Encoding: chunked||1|x|0|A: b||",
        ]
        try Mutations.check(
            "responses", of: [responses], from: answers.map(HTTP1ConnectionStateMachine.bytes),
            rounds: Mutations.rounds / 4)
    }
}
