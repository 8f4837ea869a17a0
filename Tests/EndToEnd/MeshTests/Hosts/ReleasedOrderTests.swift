import Foundation
import Testing

@testable import Harness

@Suite("Orders that earlier releases have written", .scheduled(.medium))
struct ReleasedOrderTests {
    private static let file = """
        services:
          db:
            image: box
            command: &program [sh, -c, 'busybox cat /proc/sys/kernel/random/uuid >/data/run; exec busybox sleep infinity']
            stop_signal: SIGKILL
            x-mesh: {hosts: [a]}
            volumes: ['rows:/data', './one:/one:ro']
            secrets: [{source: key, mode: 0400}]
            configs: [text]
          web:
            image: box
            command: *program
            stop_signal: SIGKILL
            x-mesh: {hosts: [a]}
            depends_on: [db]
            ports: ['127.0.0.1:8080:80']
            volumes: ['./data:/data', './html:/www:ro']
        volumes: {rows: {}}
        secrets: {key: {file: ./one}}
        configs: {text: {content: hello}}
        """

    /// Each release's orders are read on one host. Only a long run has domains of the older releases.
    private static let cases: [(FormerRelease, Bool)] =
        [(.version2, false), (.version3, false), (.previous, false)]
        + Effort.cases((.previous, true), long: (.version3, true), (.version2, true))

    @Test("an unchanged apply after an upgrade restarts nothing", arguments: cases)
    func unchanged(_ release: FormerRelease, isDomain: Bool) async throws {
        try await LocalNetwork.with("a", "b") { all in
            let (a, hosts) = (all[0], isDomain ? all : [all[0]])
            for host in hosts { try await host.install(try await host.mesh.unpack(release)) }
            // The hosts of 0.2.0 hear each other only after the first apply.
            let site = try await DataHosts(hosts, awaitsAll: release != .version2)
            try await site.shell(a, "mkdir data html; echo 1 >one; echo 2 >html/page")
            try await site.apply(Self.file, on: a)
            // The shell creates the file before the id is written, and grep fails until then.
            func runs() async throws -> [String] {
                [
                    try await site.inside("db", "busybox grep . /data/run", from: a),
                    try await site.inside("web", "busybox grep . /data/run", from: a),
                ]
            }
            let before = try await runs()
            for host in hosts { try await host.upgrade() }
            if isDomain { try await site.awaitAll() }
            let preview = try await site.type(a, "apply", "--diff")
            #expect(!preview.contains("started") && !preview.contains("one instance at a time"), "\(preview)")
            #expect(try await site.type(a, "apply").contains("running on ") == isDomain)
            #expect(try await runs() == before)
            if !isDomain { try await site.type(a, "down") }
        }
    }
}
