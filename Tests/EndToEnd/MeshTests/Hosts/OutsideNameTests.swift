// Compares a workload's DNS answers with its host's. The name server is a dnsmasq on another host of the test.

import Foundation
import Testing

@testable import Harness

@Suite("Outside names", .scheduled(.medium))
struct OutsideNameTests {
    private static let zone: String = """
        no-resolv
        no-hosts
        log-queries
        log-facility=-
        pid-file=
        local=/test/
        local=/in-addr.arpa/
        local=/ip6.arpa/
        host-record=mail.example.test,203.0.113.7,2001:db8::7
        host-record=six.example.test,2001:db8::8
        host-record=other.example.test,203.0.113.8
        host-record=near.example.test,10.77.0.1
        host-record=far.example.test,10.88.0.1
        host-record=self.example.test,10.77.0.2
        host-record=2.0.0.127.list.test,127.0.0.2
        host-record=2.0.0.127.list.test,127.0.0.4
        txt-record=2.0.0.127.list.test,listed
        address=/blocked.test/0.0.0.0
        address=/search.test/203.0.113.99
        host-record=mixed.example.test,203.0.113.9
        host-record=mixed.example.test,10.88.0.9
        host-record=state.example.test,198.18.0.63
        cname=www.example.test,edge.example.test
        cname=edge.example.test,mail.example.test
        mx-host=example.test,mail.example.test,10
        srv-host=_smtp._tcp.example.test,mail.example.test,25
        caa-record=example.test,0,issue,ca.test
        ptr-record=10.113.0.203.in-addr.arpa,one.example.test
        ptr-record=10.113.0.203.in-addr.arpa,two.example.test
        txt-record=10.113.0.203.in-addr.arpa,note

        """

    /// Prints a line for each query: the status, and the sorted records without their time to live.
    private static let dig: String = """
        import re, subprocess, sys
        for query in sys.argv[1:]:
            words = ["dig", "+noall", "+comments", "+answer", "+nottlid", "+noclass", "+time=10", *query.split()]
            text = subprocess.run(words, capture_output=True, text=True).stdout
            records = sorted(" ".join(line.split()) for line in text.splitlines() if line and line[0] != ";")
            print(re.search(r"status: (\\w+)", text)[1], *records, sep=", ")
        """

    /// The client's host is 10.77.0.2. The name server is its neighbour and router, 10.77.0.1.
    private func withNameServer(
        _ body: (_ client: Host, _ router: Host, _ server: Running) async throws -> Void
    ) async throws {
        try await Row.with("a", "b") { hosts in
            try Skip.unlessInstalled("dnsmasq", "dig")
            let file: String = try hosts[0].mesh.write(OutsideNameTests.zone, to: "zone.conf")
            let server: Running = try hosts[0].start(
                ["dnsmasq", "--no-daemon", "--conf-file=" + file], as: "dnsmasq")
            try await server.says("started")
            // `ip netns exec` replaces the files of /etc with those in this directory.
            let directory: String = "/etc/netns/\(hosts[1].network)"
            defer { try? FileManager.default.removeItem(atPath: directory) }
            try hosts[1].mesh.write(
                "nameserver 10.77.0.1\nsearch search.test\n", to: directory + "/resolv.conf")
            try hosts[1].mesh.write(
                "127.0.0.1 localhost\n203.0.113.20 printer.office.test\n", to: directory + "/hosts")
            try await body(hosts[1], hosts[0], server)
        }
    }

    /// Asks from a workload, or from the host itself if `egress` is nil.
    private func answers(to queries: [String], on host: Host, egress: [String]?, _ datapath: Datapath = .veth)
        async throws -> [String]
    {
        let command: [String] = try host.mesh.python("dig", OutsideNameTests.dig) + queries
        let options: [String] =
            ["--datapath", datapath.rawValue] + (egress ?? []).flatMap { ["--egress", $0] }
        let running: Running =
            egress == nil ? try host.start(command, as: "dig") : try host.launch("client", options, command)
        let outcome: Outcome = try await running.outcome()
        try #require(outcome.isSuccess, "\(outcome)")
        return outcome.output.split(separator: "\n").map(String.init)
    }

    @Test(
        "a workload gets the host's answers, with PTR records and those of block lists",
        arguments: Datapath.allCases)
    func sameAsHost(_ datapath: Datapath) async throws {
        try await withNameServer { host, _, _ in
            let queries: [String] = [
                "2.0.0.127.list.test", "-x 203.0.113.7", "www.example.test", "1.0.0.127.list.test",
                "2.0.0.127.list.test TXT",
                "blocked.test", "mail.example.test", "+tcp WWW.Example.test", "www.example.test CNAME",
                "www.example.test TXT",
                "far.example.test", "self.example.test", "six.example.test", "example.test",
                "example.test MX", "example.test CAA",
                "_smtp._tcp.example.test SRV", "mail.example.test TXT", "none.example.test MX",
                "none.example.test AAAA",
                "-x 2001:db8::7", "+tcp -x 203.0.113.10", "-x 203.0.113.200", "-x 2001:db8::200",
                "10.113.0.203.in-addr.arpa TXT",
            ]
            for (egress, more) in [(["public"], []), (["public", "lan"], ["-x 10.77.0.1", "-x 10.88.0.1"])]
                as [([String], [String])]
            {
                let expected: [String] = try await answers(to: queries + more, on: host, egress: nil)
                try #require(
                    expected[0].contains("A 127.0.0.2") && expected[1].contains("PTR mail.example.test."),
                    "\(expected)")
                try #require(
                    expected[2].contains("CNAME edge.example.test.") && expected[3] == "NXDOMAIN",
                    "\(expected)")
                let found: [String] = try await answers(
                    to: queries + more, on: host, egress: egress, datapath)
                try #require(found.count == expected.count)
                for (index, query) in (queries + more).enumerated() {
                    #expect(
                        found[index].lowercased() == expected[index].lowercased(), "\(query) under \(egress)")
                }
            }
            let why: Outcome = try await host.mesh.host("mesh", "why", "client")
            #expect(why.output.contains("far.example.test") && !why.output.contains("list.test"), "\(why)")
        }
    }

    @Test("the answers differ from the host's as the guide says")
    func differences() async throws {
        try await withNameServer { host, _, _ in
            let cases: [(query: String, answer: String)] = [
                ("mail.example.test AAAA", "NOERROR"), ("state.example.test", "NOERROR"),
                ("mail.example.test ANY", "NOERROR"),
                ("mixed.example.test", "NOERROR, mixed.example.test. A 203.0.113.9"),
                ("refused.invalid", "SERVFAIL"), ("refused.invalid MX", "SERVFAIL"),
                ("printer.office.test", "NOERROR, printer.office.test. A 203.0.113.20"),
                ("-x 203.0.113.20", "NOERROR, 20.113.0.203.in-addr.arpa. PTR printer.office.test."),
            ]
            #expect(
                try await answers(to: cases.map(\.query), on: host, egress: ["public"]) == cases.map(\.answer)
            )
            let listed: [String] = try await answers(
                to: ["www.example.test", "db"], on: host, egress: ["www.example.test", "db"])
            #expect(listed == ["NOERROR, www.example.test. A 203.0.113.7", "NOERROR, db. A 203.0.113.99"])
        }
    }

    @Test("a reverse lookup of an address that egress doesn't cover never reaches the name server")
    func closedAddresses() async throws {
        try await withNameServer { host, _, server in
            let closed: [String] = ["-x 10.88.0.1", "-x 10.77.0.2", "-x fd00::7", "-x 198.18.9.9"]
            let outside: [String] = [
                "-x 203.0.113.8", "-x 2001:db8::8", "8.113.0.203.in-addr.arpa TXT",
                "secret.7.113.0.203.in-addr.arpa PTR",
            ]
            for (egress, open, refused) in [
                ([], [], closed + outside), (["lan"], ["-x 10.77.0.1"], closed + outside),
                (["10.77.0.0/24:80"], ["-x 10.77.0.1"], closed + outside),
                (["mail.example.test:25"], ["mail.example.test", "-x 203.0.113.7"], closed + outside),
                (["public"], ["-x 203.0.113.7"], closed),
            ] as [([String], [String], [String])] {
                let expected: [String] =
                    try await answers(to: open, on: host, egress: nil) + refused.map { _ in "NXDOMAIN" }
                #expect(
                    try await answers(to: open + refused, on: host, egress: egress) == expected, "\(egress)")
            }
            _ = try await answers(to: ["last.test"], on: host, egress: nil)
            try await server.says("last.test")
            let asked: Set<Substring> = Set(
                server.error.matches(of: /query\[\w+\] (\S+\.arpa)/).map(\.output.1))
            #expect(asked == ["1.0.77.10.in-addr.arpa", "7.113.0.203.in-addr.arpa"])
        }
    }

    private static let listens: String = """
        import socket, time
        server = socket.create_server(("0.0.0.0", 7000))
        print("up")
        time.sleep(600)
        """

    private static let connects: String = """
        import socket, sys
        for name in sys.argv[1:]:
            address = socket.gethostbyname(name)
            print(name, "refused" if socket.socket().connect_ex((address, 7000)) else "connected")
        """

    @Test("a loopback or private answer opens no way to its address", arguments: Datapath.allCases)
    func answersAllowNothing(_ datapath: Datapath) async throws {
        try await withNameServer { host, router, _ in
            for listener in [host, router] {
                try await listener.start(
                    try listener.mesh.python("listens", OutsideNameTests.listens), as: "listens"
                ).says("up")
            }
            let names: [String] = [
                "2.0.0.127.list.test", "blocked.test", "near.example.test", "self.example.test",
            ]
            let command: [String] = try host.mesh.python("connects", OutsideNameTests.connects) + names
            #expect(
                try await host.start(command, as: "connects").outcome().output
                    == names.map { $0 + " connected\n" }.joined())
            for egress in [["public"], names] {
                let options: [String] =
                    ["--datapath", datapath.rawValue] + egress.flatMap { ["--egress", $0] }
                let outcome: Outcome = try await host.launch("client", options, command).outcome()
                #expect(outcome.output == names.map { $0 + " refused\n" }.joined(), "\(egress): \(outcome)")
            }
        }
    }
}
