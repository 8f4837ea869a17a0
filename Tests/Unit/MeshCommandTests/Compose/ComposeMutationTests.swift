import Applications
import Identity
import Orders
import Primitives
import SeededInput
import Testing
import Workloads

@testable import ConfigFiles

@Suite struct ComposeMutationTests {
    private static let seeds = [
        """
        name: ${N:-shop}
        x-a: &a {image: "a:${V-1}", restart: on-failure:3}
        services:
          web:
            <<: *a
            command: sh -c "a && b"
            ports: ["80-81:80-81/udp", "127.0.0.1::5", {target: 1, published: "2-3"}]
            volumes: [./a:/b:ro, d:/d, {type: tmpfs, target: /t, tmpfs: {size: 1m}}]
            environment: [A=$$B, C]
            env_file: [{path: x.env, required: false}]
            depends_on: {db: {condition: service_healthy, required: false}}
            healthcheck: {test: [CMD, a], interval: 1m30s, retries: 2}
            networks: {n: {aliases: [w]}}
            deploy: {replicas: 2, placement: {constraints: [node.hostname==a]}}
            labels: ["traefik.http.routers.w.rule=Host(`a`) && PathPrefix(`/b`)"]
            x-mesh: {egress: [public], names: {x: db}}
          db: {extends: {service: web}, image: b, ulimits: {nofile: {soft: 1, hard: 2}}, tmpfs: /r:size=1k}
          job: {image: c, volumes_from: [web:ro], pre_start: [{command: a, environment: [A]}]}
          redis: {image: redis, x-mesh: {state: eventual}}
        networks: {n: {internal: true}}
        volumes: {d: {driver_opts: {type: none, o: bind, device: /x}}}
        """,
        """
        services:
          a: {build: {target: t, additional_contexts: {c: "service:b"}}, networks: [p]}
          b: {image: b, network_mode: "service:a", depends_on: [a], working_dir: /w, environment: [A=1]}
        networks: {p: {external: true}}
        """, "ARG B=a:${V:-1}\nFROM $B AS s\nCOPY --link --from=x \\\n a b\nRUN <<E\nHEALTHCHECK NONE\n",
        "include: [b.yaml]\nservices: !reset\n", "A=1\nexport B=\"$A\\n\" # c\nC='d'\n",
    ].map { Array($0.utf8) }

    /// A plan can be printed and read again, and a refusal names a line that exists.
    private static let property: Mutations.Property = (
        "compose",
        { bytes in
            let text = String(decoding: bytes, as: UTF8.self)
            let lineCount = 2 + text.utf8.count { $0 == 10 || $0 == 13 }
            _ = try? DotEnv.parse(text, outer: { _ in nil })
            _ = ComposeCommandSplitter.split(text)
            _ = Dockerfile(bytes, arguments: [:]).imageProvidingHealthCheck(forStage: "s")
            do throws(FileLineDiagnostic) {
                let plan = try ComposeFiles.plan([
                    "compose.yaml": text, "b.yaml": "services: {c: {image: c}}",
                ])
                precondition(plan.findings.allSatisfy { (1...lineCount).contains($0.line) })
                for workload in plan.workloads {
                    precondition(workload.configuration.contradictions().isEmpty)
                    let printed = Array(ConfigYAMLWriter.configFileText(workload.configuration).utf8)
                    guard printed.count <= Limits.configurationBytesMaximum else { continue }
                    let again = try? ConfigurationCompiler.compile(printed, file: "printed").configuration
                    precondition(again == workload.configuration, String(decoding: printed, as: UTF8.self))
                }
            } catch { precondition((1...lineCount).contains(error.line), "\(error)") }
        }
    )

    @Test("no damage to a compose file ends the process")
    func mutations() throws {
        // Each is planned, printed and read again, which takes as long as many messages of other parsers.
        try Mutations.check(
            "compose", of: [ComposeMutationTests.property], from: ComposeMutationTests.seeds, rounds: 200)
    }
}
