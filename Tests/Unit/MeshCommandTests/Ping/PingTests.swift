import Foundation
import Testing

@testable import HostSupport

@Suite struct PingTests {
    private static let reached = """
        {"from":"default/client","to":"default/web","called":true,"state":"connected",
         "announced_at":["127.0.0.1:4000"],"endpoint":"127.0.0.1:4000",
         "session":{"handshake":"Noise_XK_25519_ChaChaPoly_SHA256","dialled_by":"self","age_ms":3200,"flows":1,
                    "head_equal":true,"peer_instance":"aabbccdd00112233","peer_version":"2",
                    "peer_certificate_not_after":"2026-01-01T01:00:00.000Z"},
         "round_trip_us":214,
         "verdicts":[{"port":8080,"protocol":"tcp","verdict":"VERDICT","rule":"calls[0] default/web"}],
         "accepts":[]}
        """

    private func ping(_ reply: FakeSidecar.Reply, _ arguments: String...) throws -> CommandOutput {
        let mesh = FakeMesh()
        mesh.start("default/client", ["/ping": reply])
        return try mesh.answer(["ping"] + arguments)
    }

    @Test("a peer that answers is shown with its path, session, round trip and verdicts")
    func reached() throws {
        let reply = PingTests.reached.replacingOccurrences(of: "VERDICT", with: "allow")
        let answer = try ping(.init(200, reply), "web", "--count", "2")
        #expect(answer.exitCode == 0)
        for part in [
            "default/client (3f9a01c2) -> default/web: reached", "127.0.0.1:4000, dialled by this side",
            "0.21 / 0.21 / 0.21 ms", "of 2", "8080/tcp allow (calls[0] default/web)", "policy heads equal",
        ] { #expect(answer.text.contains(part), "\(answer.text)") }
        #expect(!answer.text.contains("inside this host's kernel"))
        let near = reply.replacingOccurrences(of: #""accepts":[]"#, with: #""accepts":[],"unsealed":true"#)
        #expect(try ping(.init(200, near), "web").text.contains("inside this host's kernel"))
        let json = try #require(
            JSON(parsing: Array(try ping(.init(200, reply), "web", "--json").text.utf8)))["pings"].list[0]
        #expect(json["reached"].bool == true && json["round_trips_us"].list.count == 3)
    }

    @Test("a path that carries small pings and no large one is an MTU black hole")
    func blackHole() throws {
        let reply = PingTests.reached.replacingOccurrences(of: "VERDICT", with: "allow")
        let mesh = FakeMesh()
        mesh.start(
            "default/client", ["/ping": .init(200, reply), "/ping/large": .init(200, #"{"answered":false}"#)])
        let answer = try mesh.answer(["ping", "web"])
        #expect(answer.exitCode == 1 && answer.text.contains("MTU black hole"), "\(answer.text)")
    }

    @Test("each instance is shown, and why one takes no flows")
    func instances() throws {
        let reply = PingTests.reached.replacingOccurrences(of: "VERDICT", with: "allow")
            .replacingOccurrences(
                of: #""accepts":[]"#,
                with: """
                    "accepts":[],"instances":[{"instance":"aabbccdd00112233","host":"b","zone":"eu-1","version":"2",
                    "near":"zone","latency_us":1500,"flows":1,"taken":7,"failures":3,"left_out":"refuses connections",
                    "round_trip_us":210}],
                    "unconnected":[{"instance":"eeffccdd00112233","host":null,"zone":null,"version":"1","why":"is away"}]
                    """)
        let lines = try ping(.init(200, reply), "web").text.split(separator: "\n").suffix(2)
            .map { $0.split(separator: " ", omittingEmptySubsequences: true).joined(separator: " ") }
        #expect(
            lines == [
                "aabbccdd b eu-1 2 0.21 ms 1.50 ms 7 3 it refuses connections",
                "eeffccdd - - 1 - - - - it is away",
            ])
    }

    @Test("a path by a detour is named, with its reason")
    func detours() throws {
        let reply = PingTests.reached.replacingOccurrences(of: "VERDICT", with: "allow")
        for (path, expected) in [
            ("called back", "called back from 127.0.0.1:4000, since it is dark"),
            ("relayed", "relayed by 127.0.0.1:4000, since it is dark"),
        ] {
            let told = reply.replacingOccurrences(
                of: "\"age_ms\"", with: "\"path\":\"\(path)\",\"obstacle\":\"it is dark\",\"age_ms\"")
            let answer = try ping(.init(200, told), "web", "--count", "1")
            #expect(answer.text.contains(expected), "\(answer.text)")
        }
    }

    @Test("exit codes: 3 where every port is denied, 1 where it isn't reached or nobody knows it")
    func exitCodes() throws {
        let denied = PingTests.reached.replacingOccurrences(of: "VERDICT", with: "deny")
        #expect(try ping(.init(200, denied), "default/web").exitCode == 3)
        let silent = #"{"state":"not announced","announced_at":[],"accepts":[]}"#
        let answer = try ping(.init(200, silent), "web")
        #expect(answer.exitCode == 1 && answer.text.contains("the workload has not announced itself"))
        #expect(throws: CommandError.self) { try ping(.init(404, "neither"), "web") }
        #expect(try ping(.init(404, "neither"), "web", "--from", "client").exitCode == 1)
        #expect(throws: CommandError.self) { try ping(.init(200, denied), "client") }
    }

    @Test("the namespace is the asking workload's where none is given")
    func names() throws {
        let mesh = FakeMesh()
        let sidecar = mesh.start("shop/client", ["/ping": .init(404, "")])
        _ = try? mesh.answer("ping", "web", "--count", "1")
        #expect(sidecar.body(of: "POST /ping") == Array("shop/web".utf8))
        _ = try? mesh.answer("ping", "default/web", "--count", "1")
        #expect(sidecar.body(of: "POST /ping") == Array("default/web".utf8))
    }
}
