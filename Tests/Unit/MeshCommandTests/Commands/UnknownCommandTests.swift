import ArgumentParser
import Identity
import Testing

@testable import HostClient
@testable import HostSupport
@testable import MeshCommand

@Suite struct UnknownCommandTests {
    @Test(
        "another tool's command or a typo gets a suggestion of the mesh command",
        arguments: [
            ("ls", "mesh status"), ("log", "mesh logs"), ("port-forward", "mesh forward"),
            ("kill", "mesh shutdown"), ("launch", "mesh-launch"), ("attach", "mesh exec"),
            ("staus", "did you mean mesh status?"), ("policy tset", "did you mean mesh policy test?"),
            ("remove", "mesh rm NAME"),
            ("policies", "mesh policy show"),
            ("prune", "did you mean mesh image prune?"), ("drian", "did you mean mesh hosts drain?"),
            ("backup", "mesh hosts backup, or mesh volume backup?"), ("hosts invite", "mean mesh invite"),
            ("volume ls", "mesh volume list?"), ("hosts rm", "mesh hosts remove?"),
            ("state backup", "mesh state export?"), ("frobnicate", "mesh --help"),
            ("identity revok", "did you mean mesh identity revoke?"),
        ])
    func suggests(_ words: String, _ wanted: String) throws {
        let failure = UnknownCommandSuggester.errorWithSuggestion(
            for: words.split(separator: " ").map(String.init))
        #expect(failure?.exitCode == 64)
        #expect(failure?.fix.contains(wanted) == true, "\(failure?.fix ?? "")")
    }

    @Test(
        "a count is taken as tail and journalctl take it",
        arguments: ["-n5", "-n=5", "--lines=5", "--tail=5"])
    func counts(_ option: String) throws {
        #expect((try Mesh.parseAsRoot(["logs", option, "web"]) as? Logs)?.tail == "5")
    }

    @Test("valid commands, options and help aren't treated as typos")
    func silent() {
        for words in [
            ["status", "ps"], ["--version"], ["help", "status"], ["policy", "show"], ["policy", "--help"], [],
            ["flows", "web"],
        ] { #expect(UnknownCommandSuggester.errorWithSuggestion(for: words) == nil, "\(words)") }
    }
}

@Suite struct KnownNamesTests {
    @Test("a name is known if it runs here, is a peer of a running workload, or has records")
    func known() throws {
        let mesh = FakeMesh()
        mesh.start("default/web")
        _ = try mesh.write(RecordFixture.file(["{}"]), to: "state/records/shop/old/3f9a.jsonl")
        let names = KnownWorkloadNames(mesh.paths, try Instance.allRunning(in: mesh.paths))
        func has(_ text: String) throws -> Bool {
            names.contains(
                PeerPattern(try IdentityPattern(parsing: text, namespace: "default", trustDomain: nil)))
        }
        for name in ["web", "client", "db", "shop/old", "shop/*", "*"] { #expect(try has(name), "\(name)") }
        for name in ["wbe", "old", "other/*"] { #expect(try !has(name), "\(name)") }
        #expect(names.suggestion(for: "wbe") == "did you mean web?")
        #expect(names.suggestion(for: "shop/odl") == "did you mean shop/old?")
        #expect(names.suggestion(for: "nothing-like-it") == nil)
    }
}
