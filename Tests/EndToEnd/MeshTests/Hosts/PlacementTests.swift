// Work that finds its host: three machines, one file, and one of them dies.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Placement", .scheduled(.medium))
struct PlacementTests {
    private func join(_ hosts: [Host]) async throws {
        for host in hosts.dropFirst() {
            let code = try await hosts[0].invite("--may-run", "*")
            let joined = try await host.mesh("join", code)
            #expect(
                joined.isSuccess
                    && joined.output.contains("this host may run workloads that match default/*\n"),
                "\(joined)")
        }
    }

    /// A page that says on which host it is served, since each has a directory of its own.
    private func page(_ host: Host, _ lines: String...) throws -> String {
        try host.write(
            """
            mesh: 1
            workload: page
            command: [python3, -m, http.server, "8080", -d, /]
            publish: ["8090:8080"]

            """ + lines.map { $0 + "\n" }.joined(), to: "page.yaml")
    }

    /// The hosts that run the page, according to `host`.
    private func places(_ host: Host) async throws -> [String] {
        let answer = try await host.mesh("ps", "--wide", "--json")
        return try JSON(parsing: answer.output)["placed"].list
            .filter {
                $0["workload"].text?.hasPrefix("default/page") == true && $0["state"].text == "running"
            }
            .compactMap { $0["host"].text }
    }

    private func answers(_ host: Host, _ number: Int) async throws -> Bool {
        try await host.start(
            ["curl", "-sS", "-m", "0.5", "-o", "/dev/null", "http://10.79.0.\(number):8090/"], as: "curl"
        ).outcome().isSuccess
    }

    @Test(
        "an applied web server answers on all three hosts, and is rescheduled when its host dies")
    func death() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            try await join(hosts)
            let applied = try await hosts[0].mesh("apply", try page(hosts[0]))
            #expect(applied.isSuccess && applied.output.hasPrefix("default/page: running on "), "\(applied)")
            for number in 1...3 {
                try await eventually("an answer at host \(number)") { try await answers(hosts[0], number) }
            }
            // Each host knows itself by the name that its domain gave it.
            let names = try JSON(parsing: try await hosts[0].mesh("ps", "--wide", "--json").output)["hosts"]
                .list.compactMap { $0["host"].text }
            let place = try #require(try await places(hosts[1]).first)
            let dead = try #require(names.firstIndex(of: place))
            let other = (dead + 1) % 3
            try await hosts[dead].cutOff()
            await hosts[dead].kill()
            // Tests/Benchmarks/placement measures how long this takes.
            try await eventually("another answer") { try await answers(hosts[other], other + 1) }
            try await eventually("another place") {
                let now = try await places(hosts[other])
                return !now.isEmpty && now != [place]
            }
        }
    }

    @Test(
        "a drained host hands over its instances and takes work after uncordon; mesh why explains it on another host"
    )
    func drain() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            try await join(hosts)
            let file = try page(hosts[0], "instances: 2")
            #expect(try await hosts[0].mesh("apply", file).isSuccess)
            let both = try await places(hosts[1]).sorted()
            #expect(Set(both).count == 2, "\(both)")
            let drained = try await hosts[0].mesh("drain", both[1])
            #expect(drained.isSuccess, "\(drained)")
            #expect(try await places(hosts[1]) == [both[0], both[0]])
            let why = try await hosts[1].mesh("why", "page")
            #expect(why.output.contains("\(both[1]) is not eligible: it is drained"), "\(why)")
            #expect(try await hosts[0].mesh("uncordon", both[1]).isSuccess)

            _ = try page(hosts[0], "instances: 2", "hosts: [\(both[1])]")
            let moved = try await hosts[0].mesh("apply", file)
            #expect(moved.output == "default/page: updated, running on \(both[1])\n", "\(moved)")
            // A host without an operator's key can't place anything.
            let refused = try await hosts[1].mesh("rm", "page")
            #expect(refused.error.contains("no operator key"), "\(refused)")
            let back = try await hosts[0].mesh("rollback", "page")
            #expect(back.isSuccess, "\(back)")
            #expect(try await hosts[0].mesh("rm", "page").isSuccess)
            #expect(try await places(hosts[1]).isEmpty)
        }
    }

    @Test("a port at one host's own address is opened by that host alone")
    func address() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            try await join(hosts)
            let file = try hosts[0].write(
                """
                mesh: 1
                workload: page
                command: [python3, -m, http.server, "8080", -d, /]
                publish: ["10.79.0.2:8090:8080"]

                """, to: "page.yaml")
            let applied = try await hosts[0].mesh("apply", file)
            #expect(applied.isSuccess, "\(applied)")
            try await eventually("an answer at that address") { try await answers(hosts[0], 2) }
            #expect(try await !answers(hosts[1], 1))
        }
    }

    @Test("a workload that fits no host is refused with each host's reason")
    func impossible() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            try await join(hosts)
            let file = try page(hosts[0], "reserves: {memory: 900TiB}")
            let refused = try await hosts[0].mesh("apply", file)
            #expect(refused.ending == .exited(1), "\(refused)")
            #expect(
                refused.error.contains("MiB unreserved, 943718400 MiB required"), "\(refused)")
        }
    }
    @Test("a program of an image that must never run twice stays on one host, until that is drained")
    func exclusive() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let layout = try await ImageMaker(mesh: hosts[0].mesh).make("small", ["sleep"])
            for host in hosts {
                let taken = try await host.mesh("image", "import", host.receive(layout), "small")
                #expect(taken.isSuccess, "\(taken)")
            }
            try await join(hosts)
            let file = try hosts[0].write(
                """
                mesh: 1
                workload: page
                image: small
                command: [sleep, infinity]
                exclusive: true

                """, to: "page.yaml")
            let applied = try await hosts[0].mesh("apply", file)
            #expect(applied.isSuccess, "\(applied)")
            let place = try #require(try await places(hosts[1]).first)
            let why = try await hosts[1].mesh("why", "page")
            #expect(why.output.contains("the workload must not run twice, and stays on \(place)"), "\(why)")
            let drained = try await hosts[0].mesh("drain", place)
            #expect(drained.isSuccess, "\(drained)")
            try await eventually("another place") {
                let now = try await places(hosts[1])
                return !now.isEmpty && now != [place]
            }
        }
    }
}
