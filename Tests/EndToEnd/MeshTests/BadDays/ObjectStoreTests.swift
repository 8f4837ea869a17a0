// Backups at a real S3 server, on the loopback of a host without a way out.

import Foundation
import Testing

@testable import Harness

@Suite("Backups by S3", .scheduled(.medium))
struct ObjectStoreTests {
    @Test("a wrong key fails with the server's answer, and a backup with the right one is restored")
    func seaweed() async throws {
        try Skip.unlessInstalled("weed", "restic")
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let site = try await DataHosts(hosts)
            let identities = """
                {"identities": [{"name": "mesh", "credentials": [{"accessKey": "id", "secretKey": "right"}], "actions": ["Admin"]}]}
                """
            let options = "-ip=127.0.0.1 -dir=. -master.volumeSizeLimitMB=16 -master.telemetry=false -s3"
            let file = try a.mesh.write(identities, to: "s3.json")
            let weed = try #require(Installed.path(of: "weed"))
            _ = try a.start(
                ["sh", "-c", "mkdir s3; cd s3; exec \(weed) server \(options) -s3.config=\(file)"], as: "weed"
            )
            try await eventually("the server", within: DataHosts.slow) {
                try await a.curl(["http://127.0.0.1:8333/"]).isSuccess
            }
            func apply(_ secret: String) async throws {
                let backup =
                    "{to: 's3:http://127.0.0.1:8333/backups', AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: \(secret)}"
                try await site.apply(
                    "services:\n  db: {\(DataHosts.idle), volumes: ['data:/db'], x-mesh: {backup: \(backup)}}\nvolumes: {data: {}}",
                    on: a)
            }
            try await apply("wrong")
            try await site.inside("db", "echo row >/db/rows", from: a)
            let refused = try await site.outcome(a, ["volume", "backup", "p/data"])
            #expect(!refused.isSuccess && refused.error.contains("signature"), "\(refused)")
            try await apply("right")
            try await site.type(a, "volume", "backup", "p/data")
            try await site.inside("db", "echo later >/db/rows", from: a)
            try await site.type(a, "stop", "p/db")
            try await site.type(a, "volume", "restore", "--backup", "p/data")
            try await site.type(a, "restart", "p/db")
            #expect(try await site.inside("db", "busybox cat /db/rows", from: a) == "row")
            await a.stopHard()
        }
    }
}
