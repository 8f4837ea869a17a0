// A host that was off for longer than its certificate lasts.

import Foundation
import Testing

@testable import Harness

@Suite("A host whose certificate has expired", .scheduled(.long))
struct ExpiredHostTests {
    @Test("a new join token renews an expired host under the same name, and its service keeps its volume")
    func renewed() async throws {
        try Skip.unlessInstalled("faketime")
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let layout = try await ImageMaker(mesh: a.mesh).make("small", ["sh", "sleep"])
            try await b.does(["image", "import", b.receive(layout), "small"])
            try await a.does(["image", "import", layout, "small"])
            try await b.does(["join", "--host", "b", try await a.invite("--may-run", "*")])
            let file = try a.config(
                "db", "image: small", "command: [sh, -c, 'echo run >>/data/runs; exec sleep infinity']",
                "volumes: [\"data:/data\"]", "hosts: [b]")
            try await a.does(["apply", file])
            await b.stopHard()
            try await expire(b, by: a)

            try await b.boot()
            let checked = try await b.mesh("check")
            #expect(
                checked.ending == .exited(1) && checked.output.contains("mesh join TOKEN here"), "\(checked)")
            #expect(!checked.output.contains("mesh hosts remove"), "\(checked)")
            let token = try await a.invite()
            let renamed = try await b.mesh("join", "--host", "c", token)
            #expect(!renamed.isSuccess && renamed.error.contains("renewed under that name"), "\(renamed)")
            let joined = try await b.does(["join", token])
            #expect(joined.contains("as host b,") && joined.contains("was renewed"), "\(joined)")
            let runs = b.mesh.state + "/volumes/default/data/runs"
            try await eventually("the service to go on", within: .seconds(90)) {
                try String(contentsOfFile: runs, encoding: .utf8) == "run\nrun\n"
                    ? await a.places("db") == ["b"] : false
            }
            #expect(try await a.hosts().compactMap { $0["host"].text } == ["a", "b"])
        }
    }

    /// Gives the host a certificate for its own key that the manager has signed on a clock 100 days behind.
    private func expire(_ host: Host, by manager: Host) async throws {
        let request = host.mesh.work + "/request"
        let grant = manager.mesh.work + "/grant"
        try await host.does(["trust", "request", "--out", request])
        try await manager.receive(request)
        let clock = try FakeClock(manager.mesh)
        try clock.set("-100d")
        let words = [
            "mesh", "trust", "sign", request, "--root", manager.mesh.state + "/trust", "--out", grant,
        ]
        try await manager.succeed(
            manager.entry + clock.behind(words + ["--name", "default/*", "--name", "mesh/*"]))
        // `mesh trust install` would refuse it. The certificate is the last of the grant's three byte strings.
        var rest = try Data(contentsOf: URL(filePath: grant)).dropFirst(2)
        var certificate = Data()
        while let head = rest.popFirst() {
            let size = head == 0x58 ? 1 : 2
            let length = rest.prefix(size).reduce(0) { $0 << 8 | Int($1) }
            certificate = rest.dropFirst(size).prefix(length)
            rest = rest.dropFirst(size + length)
        }
        try certificate.write(to: URL(filePath: host.mesh.state + "/issuer/issuer.cert"))
    }
}
