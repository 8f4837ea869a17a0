// Hosts of two kinds of processor run one version of an image, each by its own platform's. `setarch` makes one of them an i686.

import Foundation
import Testing

@testable import Harness

@Suite("Hosts of two processors", .scheduled(.long))
struct PlatformTests {
    /// Pushes an index with an image for each architecture, whose file /version names both.
    private func push(_ version: String, for architectures: [String], to address: String, on host: Host)
        async throws
    {
        var entries: [String] = []
        for architecture in architectures {
            let layout = try await ImageMaker(mesh: host.mesh).make(
                "\(version)-\(architecture)", ["sh", "busybox"],
                more: "echo \(version)-\(architecture) >version", config: ["architecture=\(architecture)"])
            try await Registry(mesh: host.mesh, entry: host.entry).push(
                layout, "\(address)/app:part", "--format", "v2s2")
            let script =
                "skopeo inspect --raw --tls-verify=false docker://\(address)/app:part >part; sha256sum <part | cut -c-64; wc -c <part"
            let facts = try await host.start(["sh", "-ec", script], as: "sh").outcome().output.split(
                separator: "\n")
            entries.append(
                """
                {"mediaType": "application/vnd.docker.distribution.manifest.v2+json", "digest": "sha256:\(facts[0])", "size": \(facts[1]),
                 "platform": {"os": "linux", "architecture": "\(architecture)"}}
                """)
        }
        let type = "application/vnd.docker.distribution.manifest.list.v2+json"
        let index =
            #"{"schemaVersion": 2, "mediaType": "\#(type)", "manifests": [\#(entries.joined(separator: ","))]}"#
        try await host.succeed(
            host.entry + [
                "curl", "-fsS", "-XPUT", "-HContent-Type: \(type)", "-d", index,
                "http://\(address)/v2/app/manifests/latest",
            ])
    }

    @Test(
        "both run the ordered version after the tag has moved, and a missing platform keeps a workload off its host"
    )
    func versions() async throws {
        try Skip.unlessInstalled("setarch")
        guard FileManager.default.fileExists(atPath: "/usr/bin/x86_64") else {
            try Skip.now("only an x86-64 can pass for an i686")
        }
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let twin = (port: 5000, storage: try NetworkShare.directory())
            for host in hosts { _ = try await Registry(mesh: host.mesh, entry: host.entry).start(twin: twin) }
            let address = "127.0.0.1:5000"
            let site = try await DataHosts([a])
            func onB(_ script: String) async throws -> String {
                try await site.shell(b, "setarch i686 sh -ec '\(script)'")
            }
            func file(_ word: String) throws {
                let service =
                    "image: \(address)/app, command: [busybox, sleep, infinity], stop_signal: SIGKILL, deploy: {mode: global}"
                for host in hosts {
                    try host.mesh.write(
                        "name: p\nservices:\n  web: {\(service), environment: {WORD: \(word)}}\n",
                        to: "compose.yaml")
                }
            }
            func expect(_ versions: String...) async throws {
                for (host, version) in zip(hosts, versions) {
                    try await eventually("\(version) on \(host.name)", within: DataHosts.slow) {
                        try await site.outcome(
                            a,
                            [
                                "exec", "--host", host.name, "p/web", "sh", "-c",
                                "echo $WORD $(busybox cat /version)",
                            ]
                        ).line == version
                    }
                }
            }
            try await push("1", for: ["amd64", "386"], to: address, on: a)
            try file("one")
            try await site.type(a, "apply")
            try await push("2", for: ["amd64", "386"], to: address, on: a)
            _ = try await onB("mesh join --host b \(try await a.invite("--managers"))")
            try await expect("one 1-amd64", "one 1-386")

            #expect(try await onB("mesh apply").contains("nothing changed"))
            try file("two")
            try await site.type(a, "apply")
            try await expect("two 1-amd64", "two 1-386")
            _ = try await onB("mesh apply --pull")
            try await expect("two 2-amd64", "two 2-386")
            #expect(try await site.type(a, "apply").contains("nothing changed"))

            try await site.apply("services:\n  native: {\(DataHosts.idle), deploy: {replicas: 2}}", on: a)
            #expect(try await a.launchers().keys.count { $0.hasPrefix("p/native") } == 2)
            let line = try await site.forecast(losing: a, on: a)["p/native"]
            #expect(
                line?["text"].text?.contains("the host is 386, but box:latest is built for amd64") == true,
                "\(String(describing: line))")
        }
    }
}
