import Identity
import SidecarProtocol
import Testing
import Workloads

@testable import HostSupport

@Suite struct WhyTests {
    private static let name = "state/records/default/client/3f9a01c2d4e5f6070011223344556677.jsonl"

    private static func refused(
        _ tried: String?, rule: String, time: String, event: String = "denied", count: Int = 1,
        destination: String = "spiffe://d/ns/default/w/web", port: Int = 0
    ) -> String {
        let record = RecordFixture(
            event: event, id: nil, time: time, port: port, destination: destination,
            destinationAddress: destination.isEmpty ? tried ?? "" : "198.18.3.4:\(port)", verdict: "deny",
            rule: rule, reason: "policy")
        let more = tried.map { #","tried":"\#($0)","count":\#(count)"# } ?? ""
        return record.body + more + "}\n"
    }

    @Test("the last refusals come first, in words, each once with the line that would allow it")
    func told() throws {
        let mesh = FakeMesh()
        let lines = [
            Self.refused("web.mesh", rule: "no rule in calls", time: "2026-01-01T00:00:01.000Z"),
            Self.refused(
                "evil.example", rule: "no rule in egress", time: "2026-01-01T00:00:02.000Z", destination: ""),
            Self.refused(
                "web.mesh", rule: "no rule in calls", time: "2026-01-01T00:00:03.000Z", event: "repeated",
                count: 41),
        ]
        _ = try mesh.write(lines.joined(), to: Self.name)
        let answer = try mesh.answer("why")
        let told = answer.text.split(separator: "\n").map(String.init)
        try #require(told.count == 4, "\(answer.text)")
        #expect(told[0].contains("client was refused web.mesh (41 times): no rule in calls"), "\(told)")
        #expect(told[1].contains("--call web") && told[1].contains("calls: [web]"), "\(told)")
        #expect(told[2].contains("refused evil.example: no rule in egress"), "\(told)")
        #expect(told[3].contains("--egress evil.example:443"), "\(told)")
        let json = try #require(JSON(parsing: Array(try mesh.answer("why", "client", "--json").text.utf8)))
        #expect(json["refusals"].list.map { $0["count"].integer } == [41, 1])
        #expect(try mesh.answer("why", "--last", "1").text.split(separator: "\n").count == 2)
    }

    @Test("records without the newer members are told as well, with the line for the callee's file")
    func older() throws {
        let mesh = FakeMesh()
        let lines = [
            Self.refused(nil, rule: "no rule in accepts", time: "2026-01-01T00:00:01.000Z", port: 8080),
            Self.refused(nil, rule: "not in serves", time: "2026-01-01T00:00:02.000Z", port: 81),
        ]
        _ = try mesh.write(lines.joined(), to: Self.name)
        let text = try mesh.answer("why", "client").text
        for part in ["web.mesh:8080: no rule in accepts", "--accept client to web", "--serve 81 to web"] {
            #expect(text.contains(part), "\(part) isn't in \(text)")
        }
    }

    @Test("a refusal that both ends have on record is told once, as the caller had it")
    func bothEnds() throws {
        let mesh = FakeMesh()
        let refusal = RecordFixture(
            event: "denied", id: nil, port: 81, verdict: "deny", rule: "not in serves", reason: "policy")
        var other = refusal
        other.direction = "inbound"
        _ = try mesh.write(refusal.json + "\n", to: Self.name)
        _ = try mesh.write(other.json + "\n", to: Self.name.replacing("/client/", with: "/web/"))
        for arguments in [["why"], ["why", "client"]] {
            let text = try mesh.answer(arguments).text
            #expect(text.split(separator: "\n").count == 2 && text.contains("--serve 81 to web"), "\(text)")
        }
        #expect(try mesh.answer("why", "web").text.split(separator: "\n").count == 2)
    }

    @Test(
        "why finds a callee's refusals in its callers' records, and tells real attempts from predicted refusals"
    )
    func callee() throws {
        let mesh = FakeMesh()
        mesh.start("default/web")
        let lines = [
            Self.refused("web.mesh:80", rule: RefusalAdvice.down, time: "2026-01-01T00:00:01.000Z", port: 80),
            Self.refused(nil, rule: "not in serves", time: "2026-01-01T00:00:02.000Z", port: 81),
        ]
        _ = try mesh.write(lines.joined(), to: Self.name)
        let text = try mesh.answer("why", "web").text
        #expect(text.contains("client was refused web.mesh:80: nothing listens"), "\(text)")
        #expect(text.contains("client would be refused web.mesh:81"), "\(text)")
    }

    @Test("a line is proposed only where it helps")
    func helpful() throws {
        let client = try WorkloadName(namespace: "default", name: "client")
        let web = try WorkloadName(namespace: "default", name: "web")
        var refusal = RefusalAdvice.RefusedAttempt(
            rule: RefusalAdvice.notServed, direction: .outbound, source: PeerName(client),
            destination: PeerName(web),
            address: "",
            port: 53)
        func advice() -> String { RefusalAdvice(refusal)?.description ?? "" }
        refusal.callee = WorkloadConfiguration(workload: web)
        #expect(advice().hasPrefix("add --accept client to web"))
        refusal.flowProtocol = .udp
        #expect(advice().hasPrefix("add --serve 53/udp --accept client to web"))
        refusal.callee?.accepts = [.init(from: IdentityPattern(namespace: .any, name: .any), ports: [])]
        refusal.port = 52_838
        #expect(advice().hasPrefix("add --serve any to web"))
        refusal.flowProtocol = .tcp
        #expect(!advice().contains("add") && advice().contains("wasn't listening"))
        refusal.rule = RefusalAdvice.noEgress
        refusal.destination = nil
        refusal.address = "[2001:db8::1]:443"
        #expect(advice().hasPrefix("no egress rule can allow it"))
    }

    @Test("why succeeds if nothing was refused, and fails with a suggestion for an unknown name")
    func none() throws {
        let mesh = FakeMesh()
        #expect(try mesh.answer("why").text == "No refused connections recorded.\n")
        mesh.start("default/web")
        #expect(try mesh.answer("why", "web").exitCode == 0)
        let failure = #expect(throws: CommandError.self) { try mesh.answer("why", "wbe") }
        #expect(failure?.fix == "did you mean web?")
    }
}
