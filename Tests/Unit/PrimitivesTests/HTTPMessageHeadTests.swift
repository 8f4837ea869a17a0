import Primitives
import SeededInput
import Testing

@Suite struct HTTPMessageHeadTests {
    private func parse(_ text: String) -> HTTPMessageHead { HTTPMessageHead(parsing: Array(text.utf8)) }

    @Test("a request has a method, a target and fields", arguments: ["\r\n", "\n"])
    func request(lineEnd: String) {
        let head = parse(
            ["GET /a?b HTTP/1.0", "HOST: \tx:80 ", "A:1", "a: 2", "Empty:"].joined(separator: lineEnd))
        #expect(head.request?.method == "GET" && head.request?.target == "/a?b")
        #expect(head.fields == ["host": "x:80", "a": "2", "empty": ""])
        #expect(head.status == nil && !head.hasMalformedField)
    }

    @Test("a response has a status, with or without a reason")
    func response() {
        #expect(parse("HTTP/1.1 206 Partial Content\r\nA: b").status == 206)
        #expect(parse("HTTP/1.0 200").status == 200)
        #expect(parse("HTTP/1.1 200 OK").request == nil)
    }

    @Test(
        "a malformed first line is neither a request nor a response",
        arguments: [
            "", "SSH-2.0-x", "GET /", "GET / x HTTP/1.1", "PRI * HTTP/2.0", "HTTP/1.1", "HTTP/1.1 abc",
        ])
    func others(text: String) { #expect(parse(text).request == nil && parse(text).status == nil) }

    @Test("a line without a name or a colon is no field", arguments: ["nonsense", ": x"])
    func malformed(line: String) {
        let head = parse("HTTP/1.1 200 OK\r\n" + line)
        #expect(head.hasMalformedField && head.fields.isEmpty)
    }

    @Test("a head ends at the first empty line, wherever a read has cut it", arguments: ["\r\n\r\n", "\n\n"])
    func end(emptyLine: String) {
        let head = Array(("GET / HTTP/1.1" + emptyLine).utf8)
        let body = Array("a\r\n\r\nb".utf8)
        for cut in 0..<head.count {
            #expect(HTTPMessageHead.splitAtEmptyLine(Array(head[..<cut])) == nil)
            let parts = HTTPMessageHead.splitAtEmptyLine(head + body, alreadyScanned: cut)
            #expect(parts?.lines == Array("GET / HTTP/1.1".utf8) && parts?.rest == body[...])
        }
    }

    @Test("a written head has its fields in their order")
    func writing() {
        let request = HTTPMessageHead.encodeRequest("GET", "/", fields: ["B: 1", "A: 2"])
        #expect(request == Array("GET / HTTP/1.1\r\nB: 1\r\nA: 2\r\n\r\n".utf8))
        #expect(HTTPMessageHead.encodeResponse("200 OK", fields: []) == Array("HTTP/1.1 200 OK\r\n\r\n".utf8))
    }
}

@Suite struct HTTPHeadMutationTests {
    private static let property: Mutations.Property = (
        "http-head",
        { bytes in
            let parts = HTTPMessageHead.splitAtEmptyLine(bytes)
            if let parts {
                precondition([2, 4].contains(bytes.count - parts.lines.count - parts.rest.count))
            }
            let head = HTTPMessageHead(parsing: parts?.lines ?? bytes)
            _ = head.status
            for text in [head.startLine, head.request?.target ?? ""] + head.fields.flatMap({ [$0, $1] }) {
                precondition(!text.utf8.contains(10) && !text.utf8.contains(13))
            }
        }
    )

    @Test("no damage to a head ends its reader, or puts a line end into a value")
    func mutations() throws {
        let seeds = [
            HTTPMessageHead.encodeRequest("POST", "/a?b=c", fields: ["Host: mesh", "Content-Length: 2"]) + [
                1, 2,
            ],
            HTTPMessageHead.encodeResponse("200 OK", fields: ["Transfer-Encoding: chunked"]),
        ]
        try Mutations.check("http-head", of: [Self.property], from: seeds)
    }
}
