import Primitives
import Testing

@testable import Identity
@testable import SidecarLogic
@testable import Workloads

/// Names as programs of other tools write them. The workload `client` calls `web`.
@Suite struct ShortNamesTests {
    private func core(egress: [String] = []) throws -> SidecarCore {
        let script = try PermitScript("test", actions: [])
        var core = script.initial().ends[0].core
        var configuration = core.configuration
        configuration.egress = try egress.map { try .init(parsing: $0) }
        configuration.calls.append(
            .init(target: try WorkloadName(namespace: "shop", name: "my-db"), port: nil))
        core.searchDomains = ["corp.example"]
        var effects: [SidecarCore.Effect] = []
        core.handle(.configuration(configuration), at: core.now, effects: &effects)
        return core
    }

    /// The answer, once nobody is waited for any longer; a question to the host's resolver as `noData`.
    private func answer(_ name: String, _ core: SidecarCore, _ number: UInt64 = 1) -> NameServiceAnswer? {
        var core = core
        var effects: [SidecarCore.Effect] = []
        core.handle(
            .nameQuery(DNSQueryID(number: number), NameServiceQuery(kind: .a, name: name)), at: core.now,
            effects: &effects)
        var later = core.now
        later.monotonic = later.monotonic + Limits.queryHold
        core.handle(.deadline, at: later, effects: &effects)
        for effect in effects {
            if case .answer(_, let answer) = effect { return answer }
            if case .lookUp = effect { return .noData }
        }
        return nil
    }

    @Test("a name of one label, and one with _, is answered as the whole name is")
    func sameAnswer() throws {
        let core = try core()
        for (full, others) in [
            ("web.mesh", ["web", "web.default.mesh"]), ("my-db.shop.mesh", ["my_db.shop.mesh"]),
            ("client.mesh", ["client"]),
        ] {
            let wanted = answer(full, core)
            guard case .address? = wanted else {
                Issue.record("\(full): \(String(describing: wanted))")
                continue
            }
            for other in others { #expect(answer(other, core) == wanted, "\(other)") }
        }
        for name in ["db", "my_db", "mesh.web", "_web", "state"] { #expect(answer(name, core) == .nameError) }
    }

    @Test(
        "a name that leads to several workloads is answered by each in turn, or by those that serve something"
    )
    func several() throws {
        var core = try core(egress: ["mail.example.com:25"])
        var configuration = core.configuration
        for text in ["page=web", "page=shop/my-db", "mail=mail.example.com"] {
            configuration.names.append(try ConfigurationGrammar.parseNameAlias(text, namespace: "default"))
        }
        var effects: [SidecarCore.Effect] = []
        core.handle(.configuration(configuration), at: core.now, effects: &effects)
        let web = answer("web", core)
        let db = answer("my-db.shop.mesh", core)
        // The other half of the numbers are questions for IPv6.
        var count = 0
        for number in stride(from: UInt64(2), to: 202, by: 2) {
            let found = answer("page", core, number)
            #expect(found == web || found == db)
            if found == web { count += 1 }
        }
        #expect((30...70).contains(count), "\(count) of 100")
        core.callees[PeerName(try WorkloadName(namespace: "shop", name: "my-db"))]?.listeners = [
            ServicePort(80, .tcp)
        ]
        for number in 1...20 as ClosedRange<UInt64> { #expect(answer("page", core, number) == db) }
        #expect(answer("mail", core) == .noData)
    }

    @Test("a short name that is no workload's is a host's that egress lists, also by the host's search list")
    func search() throws {
        let open = try core(egress: ["public"])
        // Whole names outside stay what they are, whichever workload is called alike.
        for name in ["nas", "nas.corp.example", "web.corp.example"] { #expect(answer(name, open) == .noData) }
        let nas = try core(egress: ["nas.corp.example:445"])
        #expect(answer("nas", nas) == .noData && answer("other", nas) == .nameError)
        #expect(answer("web", try core(egress: ["web:443"])) == .noData)
    }

    @Test(
        "the search list is resolv.conf's last, or else the domain of the host's name",
        arguments: [
            (
                "search a.example B.example.\nnameserver 192.0.2.1\n", "box.c.example\n",
                ["a.example", "b.example"]
            ),
            ("search a.example\ndomain b.example\n", "box", ["b.example"]),
            ("nameserver 192.0.2.1\n", "box.c.example\n", ["c.example"]), ("", "box\n", []),
            ("search .\n", "box.c.example\n", []),
        ])
    func list(file: String, host: String, domains: [String]) {
        #expect(SearchDomains.parse(resolvConf: Array(file.utf8), hostName: Array(host.utf8)) == domains)
    }
}
