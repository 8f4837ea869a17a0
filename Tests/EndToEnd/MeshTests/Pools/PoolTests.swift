// Commands and compose files that select a pool, typed on a laptop that belongs to none.

import Foundation
import Testing

@testable import Harness

@Suite("Pools", .scheduled(.medium))
struct PoolTests {
    private static let project =
        "name: p\nx-mesh: {pool: eu}\nservices:\n  web: {\(DataHosts.idle), environment: [WORD=sesame]}\n"

    /// A laptop whose `ssh` reaches each host by its name, and saves the input that each host is sent.
    private struct Laptop {
        let mesh: Mesh
        let directory: String

        init(reaching hosts: [Host]) throws {
            mesh = hosts[0].mesh
            let directory = mesh.makeDirectory("laptop")
            self.directory = directory
            let cases = hosts.map { host in
                let variables = host.mesh.environment.map { "\($0.key)='\($0.value)'" }.joined(separator: " ")
                return
                    "\(host.name)) cd \(host.mesh.work); exec env -i \(variables) \(host.entry.joined(separator: " ")) "
                    + "sh -c \"$last\" < <(exec tee -a \(directory)/to-\(host.name) 2>/dev/null) ;;"
            }
            try mesh.write(
                """
                #!/bin/bash
                for last; do [ "$last" != -n ] || exec </dev/null; done
                case ${@: -2:1} in
                \(cases.joined(separator: "\n"))
                *) echo "ssh: no route to host" >&2; exit 255 ;;
                esac

                """, to: "laptop/bin/ssh", mode: 0o755)
        }

        func run(_ script: String) async throws -> Outcome {
            let variables = ["RUNTIME", "STATE", "CONFIG"].map {
                "MESH_\($0)_DIR=\(directory)/\($0.lowercased())"
            }
            let start =
                "export PATH=\(directory)/bin:$PATH \(variables.joined(separator: " ")); cd \(directory)/p; "
            return try await mesh.start(["sh", "-ec", start + script], as: "laptop").outcome(
                within: DataHosts.slow)
        }

        func input(sentTo name: String) -> String { ProcessFile.read("\(directory)/to-\(name)") }
    }

    @Test(
        "a project reaches only the pool that its file names, through the first destination that is in that pool"
    )
    func selection() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, b, c) = (hosts[0], hosts[1], hosts[2])
            let (eu, hq) = (try await DataHosts([a, b]), try await DataHosts([c]))
            #expect(try await eu.type(a, "pool", "create", "eu") == "this domain is now the pool eu\n")
            try await hq.type(c, "pool", "create", "hq")
            try await eventually("b to know the name") {
                try await b.mesh("check").output.contains("is the pool eu")
            }
            #expect(try await eu.type(b, "pool", "create", "eu").contains("already the pool eu"))
            #expect(try await eu.outcome(b, ["pool", "create", "us"]).error.contains("can't be renamed"))

            let laptop = try Laptop(reaching: hosts)
            try a.mesh.write(Self.project, to: "laptop/p/compose.yaml")
            try a.mesh.write(
                "mesh: 1\npools: {eu: [gone, c, b, a], hq: c, us: c}\n", to: "laptop/config/pools.yaml")
            try Self.writeDoubtfulProjects(a.mesh)
            for (command, error) in [
                ("mesh up -d", "run mesh --pool eu up -d"),
                ("mesh --pool hq apply", "run mesh --pool eu apply"),
                ("MESH_HOST=ssh://c mesh apply", "c isn't in the pool eu"),
                ("mesh --pool hq compose down -v", "belongs to the pool eu"),
                ("mesh --pool hq stop", "belongs to the pool eu"),
                ("mesh --pool hq restart web", "belongs to the pool eu"),
                ("cd ..; mesh --pool hq stop p/compose.yaml", "belongs to the pool eu"),
                ("cd ../unset; mesh --pool hq compose down -v", "is not a valid pool name"),
                ("cd ../unset; mesh --pool hq stop web", "is not a valid pool name"),
                ("cd ../misspelt; mesh --pool hq down -v", "x-mesh has no key pools"),
                ("cd ../broken; mesh --pool hq stop web", "belongs to the pool eu"),
                ("cd ..; mesh --pool hq stop broken/compose.yaml", "belongs to the pool eu"),
                ("MESH_HOST=ssh://c mesh --pool eu ps", "MESH_HOST names c"),
                ("mesh --pool us ps", "no destination of the pool us"),
                ("mesh --pool asia ps", "lists only eu, hq, us"),
                ("mesh --pool eu ps --state-dir /other", "can't be combined"),
            ] {
                let refused = try await laptop.run(command)
                #expect(!refused.isSuccess && refused.error.contains(error), "\(command): \(refused)")
            }
            let applied = try await laptop.run(
                "mesh --pool eu apply; mesh --pool=eu compose exec -T web sh -c 'echo $WORD'")
            #expect(applied.isSuccess && applied.output.hasSuffix("sesame\n"), "\(applied)")
            #expect(
                applied.error.contains("skipping gone") && applied.error.contains("skipping c"), "\(applied)")
            #expect(
                laptop.input(sentTo: "b").contains("sesame") && !laptop.input(sentTo: "c").contains("sesame"))
            #expect(try await !hq.outcome(c, ["ps"]).output.contains("p/web"))

            // The name outlasts a new policy file and the host that has chosen it.
            try await eu.type(
                a, "policy", "apply",
                try a.mesh.write("mesh-policy: 1\nunmatched: configs\n", to: "policy.yaml"))
            try await eventually("b to have the new policy") {
                try await b.mesh("policy", "show").output.contains("# epoch 2")
            }
            await a.stopHard()
            try await eventually("the removal", within: DataHosts.slow) {
                try await eu.outcome(b, ["hosts", "remove", try await name(ofOtherHostThan: b)]).isSuccess
            }
            try await eu.type(b, "--pool", "eu", "rm", "p/web")
            for host in [b, c] { await host.stopHard() }
        }
    }

    private static func writeDoubtfulProjects(_ mesh: Mesh) throws {
        for (name, old, new) in [
            ("unset", "pool: eu", "pool: '${POOL}'"), ("misspelt", "pool:", "pools:"),
            ("broken", "WORD=sesame", "'WORD=${TAG:?}'"),
        ] {
            try mesh.write(
                project.replacingOccurrences(of: old, with: new), to: "laptop/\(name)/compose.yaml")
        }
    }

    private func name(ofOtherHostThan host: Host) async throws -> String {
        try #require(try await host.hosts().first { !$0["own"].isTrue }?["host"].text)
    }

    @Test(
        "a host of the previous release prevents a new name, works in a pool that it joins later, and fails mesh check"
    )
    func previousRelease() async throws {
        try await LocalNetwork.with("a", "old", "c") { hosts in
            let (a, old, c) = (hosts[0], hosts[1], hosts[2])
            try await old.install(try await old.mesh.unpack(.previous))
            try await c.type("pool", "create", "eu")
            try await old.type("join", "--host", "old", try await a.invite("--may-run", "*/*"))
            try await eventually("the refusal") { try await a.mesh("hosts").output.contains("old") }
            #expect(try await a.mesh("pool", "create", "hq").error.contains("without pools: old"))

            try await old.type("join", "--leave", "--host", "old", try await c.invite("--may-run", "*/*"))
            try await c.type("--pool", "eu", "apply", try c.sleeper("web", "hosts: [old]"))
            #expect(try await c.places("web") == ["old"])
            let checked = try await c.mesh("check")
            #expect(
                checked.ending == .exited(1) && checked.output.contains("without pools: old"), "\(checked)")
            try await eventually("the earlier release to accept the policy") {
                try await old.mesh("policy", "show").output.contains("# epoch 1")
            }

            let laptop = try Laptop(reaching: hosts)
            try a.mesh.write("mesh: 1\npools: {eu: [old, c]}\n", to: "laptop/config/pools.yaml")
            _ = a.mesh.makeDirectory("laptop/p")
            let listed = try await laptop.run("mesh --pool eu ps")
            #expect(
                listed.output.contains("default/web")
                    && listed.error.contains("old, which runs a release without pools"), "\(listed)")
            for host in hosts { await host.stopHard() }
        }
    }
}
