// `mesh page`, by curl and in a real browser.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct PageTests {
    @Test(
        "the token of mesh page admits one browser; other clients, origins and host names are refused",
        arguments: Setting.one)
    func access(_ setting: Setting) async throws {
        try Skip.unlessInstalled("curl")
        try await Mesh.with(setting) { mesh in
            func get(_ address: String, _ options: String...) async throws -> String {
                let words = ["curl", "-sS", "-w", "\n%{http_code} %{redirect_url}", address] + options
                let output = try await mesh.start(words, as: "curl").outcome().output
                return String(output.split(separator: "\n").last ?? "")
            }
            let page = try mesh.start(["mesh", "page"], as: "page")
            try await eventually("an address") { page.output.hasSuffix("\n") }
            let address = page.output.trimmingCharacters(in: .newlines)
            #expect(try await get(String(address.dropLast(32))) == "403 ")
            #expect(try await get(address, "-H", "Host: rebound.example") == "403 ")
            let welcome = try await get(address, "-c", "cookies")
            try #require(welcome.hasPrefix("303 "))
            #expect(try await get(address) == "403 ")
            let directory = String(welcome.dropFirst(4))
            let next = page.output.split(separator: "\n").last ?? ""
            #expect(try await get(String(next)) == welcome)
            #expect(try await get(directory + "ps", "-b", "cookies") == "200 ")
            #expect(try await get(directory + "ps") == "403 ")
            #expect(
                try await get(directory + "ps", "-b", "cookies", "-H", "Sec-Fetch-Site: same-site") == "403 ")
            #expect(try await get(directory + "ps", "-b", "cookies", "-d", "a") == "405 ")
            for route in ["rm", "logs?name=--follow"] {
                #expect(try await get(directory + route, "-b", "cookies") == "404 ")
            }

            // An open page doesn't start a runner that was stopped.
            let file = try mesh.write("mesh: 1\nworkload: web\ncommand: [sleep, \"1000\"]\n", to: "web.yaml")
            #expect(try await mesh.host("mesh", "apply", file).isSuccess)
            for runner in try mesh.processes(of: "mesh-runner") { kill(pid_t(runner), SIGTERM) }
            try await eventually("the runner's end") { try mesh.processes(of: "mesh-runner").isEmpty }
            #expect(try await get(directory + "ps", "-b", "cookies") == "200 ")
            #expect(try mesh.processes(of: "mesh-runner").isEmpty)
            #expect(try await mesh.host("mesh", "rm", file).isSuccess)
        }
    }

    @Test("a browser shows services, calls, refusals and logs as text, on a phone too, light and dark")
    func browser() async throws {
        try Skip.unlessInstalled("chromium")
        // A host without a way out.
        try await LocalNetwork.with("a") { hosts in
            let host = hosts[0]
            let markup = "<img src=x onerror=alert(1)><i>" + String(repeating: "long", count: 60)
            let script =
                "curl -s --retry 100 --retry-all-errors web:8000 >/dev/null; curl -s vault.mesh; echo '\(markup)'"
            let files = [
                try host.config(
                    "web", "command: [python3, -m, http.server, \"8000\"]", "serves: [8000]",
                    "accepts: [cart]"),
                try host.config("cart", "command: [sh, -c, \"\(script); exec sleep 1000\"]", "calls: [web]"),
            ]
            try await host.does(["apply"] + files)
            let driver = URL(filePath: #filePath).deletingLastPathComponent().appending(path: "browse.py")
                .path
            let words = ["python3", driver, "default/cart=<img", "=→ vault.mesh", "=→ default/web"]
            let run = try await host.mesh.start(host.entry + words, as: "browse")
                .outcome(within: .seconds(400))
            try #require(run.isSuccess, "\(run)")
            let found = try JSON(parsing: run.output)
            let views = found["views"].list
            try #require(views.count == 12 && found["errors"].list.isEmpty, "\(found)")
            #expect(views[0]["text"].text?.contains(markup) == true)
            #expect(views.allSatisfy { $0["foreign"].number == 0 && $0["overflow"].number == 0 }, "\(found)")
            #expect(views[11]["text"].text?.contains("2 of 2 services running") == true, "\(views[11])")
            #expect(views[11]["boxes"].number ?? 0 >= 2)
            #expect(views[10]["background"].text != views[11]["background"].text)
            try await host.does(["rm"] + files)
        }
    }
}
