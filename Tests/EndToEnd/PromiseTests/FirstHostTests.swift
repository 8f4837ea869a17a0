import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Data that outlives the first host", .scheduled(.long))
struct FirstHostTests: DataSuite {
    private func compose(_ host: Host, hello: String) throws -> String {
        try host.mesh.write(
            """
            name: shop
            services:
              db:
                image: shop
                user: www-data
                command: [sh, /database]
                stop_signal: SIGINT
                volumes: [data:/data]
                healthcheck: {test: [CMD, \(Self.postgres)/bin/pg_isready, -h, 127.0.0.1], interval: 5s, start_period: 2m}
                x-mesh: {copies: 2}
              web:
                image: shop
                command: [sh, -c, "echo \(hello) >/tmp/greeting; exec busybox httpd -f -p 8080 -h /srv"]
                stop_signal: SIGKILL
                ports: ["8080:8080"]
            volumes: {data: {}}

            """, to: "compose.yaml")
    }

    private func get(_ query: String, _ host: Host) async throws -> String {
        let words = ["curl", "-s", "-m", "15", "http://127.0.0.1:8080/cgi-bin/shop?\(query)"]
        return try await host.start(words, as: "curl").outcome().line
    }

    @Test("after the first host is lost, the suggested command restores pages, data and deployments")
    func burns() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            // The image lies on the first host alone.
            try await succeed(a, "image", "import", try await shopImage(a.mesh), "shop")
            let invited = try await succeed(a, "apply", "--invite", "2", try compose(a, hello: "hello"))
            let code = try #require(invited.split(whereSeparator: \.isWhitespace).max { $0.count < $1.count })
            for guest in [b, c] { try await succeed(guest, "join", "--host", guest.name, String(code)) }
            let first = try await ownName(a)
            try await eventually("a page", within: Self.slow) { try await get("", c) == "hello 0" }
            for number in 1...3 { #expect(try await get("add", c) == "hello \(number)") }
            // The first copy comes by itself; the next one would take a minute.
            try await eventually("a copy", within: Self.slow) {
                try await !holders(of: "shop/data", c).isEmpty
            }
            #expect(try await get("add", c) == "hello 4")
            // Each guest may have got a first copy as it joined, and only one of them is renewed.
            let copied = try await succeed(c, "volume", "copy", "shop/data")
            let holder = try #require(
                ["b", "c"].first { copied.contains("copied to \($0); the service") }, "\(copied)")
            try await eventually("the image beside the copy", within: Self.slow) {
                try await succeed(holder == "b" ? b : c, "image", "list").contains("shop")
            }

            try await a.cutOff()
            await a.kill()
            unlink(a.mesh.work + "/compose.yaml")
            let screen = try await awaited("the loss to be told") { () -> String? in
                let told = try await c.mesh("ps").output
                return told.contains("shop/db waits") ? told : nil
            }
            #expect(screen.contains("\(holder) has a copy, which is "), "\(screen)")
            #expect(screen.contains("mesh hosts remove \(first)\n"), "\(screen)")
            let removed = try await succeed(c, "hosts", "remove", first)
            #expect(removed.contains("shop/db starts with the newest copy, which is "), "\(removed)")
            try await eventually("the data", within: Self.slow) { try await get("", c) == "hello 4" }
            #expect(try await get("add", c) == "hello 5")
            try await succeed(c, "apply", try compose(c, hello: "again"))
            try await eventually("the new version") { try await get("", b) == "again 5" }
            try await eventually("a new copy", within: Self.slow) {
                try await holders(of: "shop/data", c) == [holder == "b" ? "c" : "b"]
            }
        }
    }
}
