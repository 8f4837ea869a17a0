import Testing

@testable import HostSupport

@Suite("Commands that read records never take another pool's workload for its local namesake")
struct PoolRecordReaderTests {
    private static let clientFile: String =
        "state/records/default/client/3f9a01c2d4e5f6070011223344556677.jsonl"
    private static let webFile: String = "state/records/default/web/4f9a01c2d4e5f6070011223344556677.jsonl"
    private static let foreignID: String = "ff112233445566778899aabbccddeeff"

    /// Returns a mesh in which `client` has called both `default/web` and `hq/default/web`.
    private static func meshWithBothCalls() throws -> FakeMesh {
        let mesh = FakeMesh()
        let local = RecordFixture(event: "close", reason: "finished")
        let foreign = RecordFixture(event: "close", id: foreignID, reason: "finished")
        _ = try mesh.write(local.json + "\n" + foreign.line(withForeign: "dst"), to: clientFile)
        return mesh
    }

    private static func json(_ answer: CommandOutput) throws -> JSON {
        try #require(JSON(parsing: Array(answer.text.utf8)))
    }

    @Test("edges keeps namesakes apart, and selects the foreign one only by its full name")
    func edges() throws {
        let mesh: FakeMesh = try Self.meshWithBothCalls()
        func callees(_ name: [String]) throws -> [String] {
            try Self.json(mesh.answer(["edges", "--json"] + name))["edges"].list.compactMap { $0["to"].text }
        }
        let local: String = "spiffe://d/ns/default/w/web"
        #expect(try callees([]) == ["hq/default/web", local])
        for name in ["web", "default/web"] { #expect(try callees([name]) == [local]) }
        for name in ["hq/default/web", "web.default.hq.pool.mesh"] {
            #expect(try callees([name]) == ["hq/default/web"])
        }
    }

    @Test("flows lists the flows with a foreign workload under its full name")
    func flows() throws {
        let mesh: FakeMesh = try Self.meshWithBothCalls()
        let found: JSON = try Self.json(mesh.answer("flows", "--ended", "--json", "hq/default/web"))
        #expect(found["flows"].list.map { $0["flow_id"].text } == [Self.foreignID])
        #expect(try mesh.answer("flows", "--ended").text.contains("hq/default/web:8080/tcp"))
    }

    @Test("trace and whois name the pool, and trace says that it has only the local end")
    func trace() throws {
        let mesh: FakeMesh = try Self.meshWithBothCalls()
        let text: String = try mesh.answer("trace", Self.foreignID).text
        #expect(text.contains("default/client -> hq/default/web 8080/tcp"), "\(text)")
        #expect(text.contains("the callee's records are in the pool hq"), "\(text)")
        #expect(try mesh.answer("whois", Self.foreignID).text.contains("-> hq/default/web "))
    }

    @Test("why names the foreign callee, and the caller as that pool knows it")
    func refusedCall() throws {
        let mesh = FakeMesh()
        let refusal = RecordFixture(event: "denied", id: nil, verdict: "deny", rule: "no rule in accepts")
        _ = try mesh.write(refusal.line(withForeign: "dst"), to: Self.clientFile)
        _ = try mesh.write(RecordFixture(direction: "inbound").json + "\n", to: Self.webFile)
        let text: String = try mesh.answer("why", "hq/default/web").text
        #expect(text.contains("refused web.default.hq.pool.mesh:8080"), "\(text)")
        #expect(
            text.contains("add eu/default/client to the accepts of default/web in the pool hq"), "\(text)")
        #expect(try mesh.answer("why", "web").text == "No refused connections recorded for web.\n")
    }

    @Test("why doesn't merge a foreign caller's refusal with that of its local namesake")
    func refusedCaller() throws {
        let mesh = FakeMesh()
        let refusal = RecordFixture(
            event: "denied", id: nil, direction: "inbound", verdict: "deny", rule: "no rule in accepts")
        _ = try mesh.write(refusal.json + "\n" + refusal.line(withForeign: "src"), to: Self.webFile)
        #expect(try Self.json(mesh.answer("why", "--json"))["refusals"].list.count == 2)
        let found: [JSON] = try Self.json(mesh.answer("why", "--json", "hq/default/client"))["refusals"].list
        #expect(found.map { $0["from"].text } == ["hq/default/client"])
        #expect(found.map { $0["fix"].text } == ["add hq/default/client to the accepts of default/web"])
    }

    @Test("status shows a peer's pool, and refuses to show a foreign workload")
    func status() throws {
        let mesh = FakeMesh()
        mesh.start(
            "default/web",
            status: """
                {"workload":"default/web","ready":true,
                 "peers":[{"identity":"spiffe://d/ns/default/w/client","pool":"hq","state":"connected"}]}
                """)
        #expect(try mesh.answer("status", "web").text.contains("hq/default/client"))
        for command in ["status", "top"] {
            #expect(mesh.failure(command, "hq/default/web").contains("mesh --pool hq"))
        }
    }
}
