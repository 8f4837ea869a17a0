// How many instances there are, which of them clients reach, and programs that are started again alone.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct InstancesTests {
    private func kept(_ mesh: Mesh, _ name: String) async throws -> [JSON] {
        try JSON(parsing: try await mesh.host("mesh", "ps", "--json").output)["workloads"].list.filter {
            $0["workload"].text == "default/\(name)"
        }
    }

    @Test("a busy workload gets more instances, up to the most, and fewer once it is idle")
    func scales() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            // Idle once the file is there.
            let file = try mesh.write(
                """
                mesh: 1
                workload: busy
                datapath: \(mesh.datapath.rawValue)
                command: [sh, -c, "while ! test -e idle; do i=0; while test $i -lt 20000; do i=$((i+1)); done; done; sleep 1000"]
                reserves: {processors: 0.02}
                instances: {least: 1, most: 3, processor: 50%, down: 10s}

                """, to: "busy.yaml")
            let applied = try await mesh.host("mesh", "apply", file)
            #expect(applied.isSuccess, "\(applied)")
            try await eventually("three instances", within: .seconds(60)) {
                try await kept(mesh, "busy").count == 3
            }
            let said = try await mesh.host("mesh", "ps").output
            #expect(said.contains("default/busy: 3 instances (min 1, max 3): using "), "\(said)")
            // Applied again, it has as many as before.
            #expect(
                try await mesh.host("mesh", "apply", file).output
                    == "default/busy: running, nothing changed\n")
            #expect(try await kept(mesh, "busy").count == 3)
            try mesh.write("", to: "idle")
            try await eventually("one instance", within: .seconds(90)) {
                try await kept(mesh, "busy").count == 1
            }
            #expect(try await mesh.host("mesh", "rm", "busy").isSuccess)
        }
    }

    @Test("a published port leads to the instance that is ready")
    func published() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            // The first to begin is `one`, the other `two`; each is ready while its file is there.
            let server = """
                import http.server, os
                try: os.mkdir("first"); name = "one"
                except FileExistsError: name = "two"
                class Page(http.server.BaseHTTPRequestHandler):
                    def do_GET(self):
                        isWell = self.path == "/" or os.path.exists("ok-" + name)
                        self.send_response(200 if isWell else 503); self.end_headers()
                        self.wfile.write(name.encode())
                    def log_message(self, *_): pass
                http.server.ThreadingHTTPServer(("", 8080), Page).serve_forever()
                """
            try mesh.write(server, to: "server.py")
            let port = try FreePort.next()
            let file = try mesh.write(
                """
                mesh: 1
                workload: page
                datapath: \(mesh.datapath.rawValue)
                command: [python3, server.py]
                instances: 2
                publish: ["127.0.0.1:\(port):8080"]
                ready: {test: "http://localhost:8080/ready", interval: 100ms, retries: 1}

                """, to: "page.yaml")
            let applied = try await mesh.host("mesh", "apply", file)
            #expect(applied.isSuccess, "\(applied)")
            func ask() async throws -> String {
                try await mesh.host("curl", "-sS", "-m", "5", "http://127.0.0.1:\(port)/").output
            }
            for name in ["one", "two", "one"] {
                try mesh.write("", to: "ok-\(name)")
                try await eventually("\(name) is ready") { try await ask() == name }
                for _ in 0..<5 { #expect(try await ask() == name) }
                unlink(mesh.work + "/ok-\(name)")
                try await eventually("nobody is ready") { try await ask() == "" }
            }
            #expect(try await mesh.host("mesh", "rm", "page").isSuccess)
        }
    }

    @Test("instances on one host change one after the other, and a command that fails stops at the first one")
    func changes() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            let server = """
                import http.server, sys
                class Page(http.server.BaseHTTPRequestHandler):
                    def do_GET(self):
                        self.send_response(200); self.end_headers()
                        self.wfile.write(sys.argv[1].encode())
                    def log_message(self, *_): pass
                http.server.ThreadingHTTPServer(("", 8080), Page).serve_forever()
                """
            try mesh.write(server, to: "server.py")
            let port = try FreePort.next()
            func apply(_ command: String) async throws -> Outcome {
                let file = try mesh.write(
                    """
                    mesh: 1
                    workload: page
                    datapath: \(mesh.datapath.rawValue)
                    command: \(command)
                    instances: 2
                    publish: ["127.0.0.1:\(port):8080"]

                    """, to: "page.yaml")
                return try await mesh.host("mesh", "apply", file)
            }
            func pages() async throws -> Set<String> {
                var pages: Set<String> = []
                for _ in 0..<8 {
                    pages.insert(
                        try await mesh.host("curl", "-sS", "-m", "5", "http://127.0.0.1:\(port)/").output)
                }
                return pages
            }
            func launchers() async throws -> Set<Int> {
                Set(try await kept(mesh, "page").compactMap { $0["launcher_pid"].number })
            }
            #expect(try await apply("[python3, server.py, one]").isSuccess)
            try await eventually("the first page") { try await pages() == ["one"] }
            let first = try await launchers()
            let changed = try await apply("[python3, server.py, two]")
            #expect(changed.isSuccess, "\(changed)")
            #expect(try await launchers().isDisjoint(with: first))
            try await eventually("the second page") { try await pages() == ["two"] }
            let broken = try await apply("[sh, -c, echo no config; sleep 1; exit 3]")
            #expect(
                broken.ending == .exited(1) && broken.error.contains("exit code 3: no config"), "\(broken)")
            #expect(broken.error.contains("rolled back to the previous version"), "\(broken)")
            #expect(try await launchers().count == 2)
            #expect(try await pages() == ["two"])
            #expect(try await apply("[python3, server.py, three]").isSuccess)
            try await eventually("the third page") { try await pages() == ["three"] }
            #expect(try await mesh.host("mesh", "rm", "page").isSuccess)
        }
    }

    @Test("one of several programs that is unhealthy begins again, and the others go on")
    func programs() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            let file = try mesh.write(
                """
                mesh: 1
                workload: pod
                datapath: \(mesh.datapath.rawValue)
                programs:
                  page:
                    command: [sh, -c, "touch well; exec sleep 1000"]
                    health: {test: [test, -e, well], interval: 100ms, retries: 2, start-period: 1m}
                    ready: {test: [test, -e, open], interval: 100ms, retries: 1}
                  queue: {command: [sleep, "1000"], health: {test: [test, -e, .], interval: 100ms, start-period: 1m}}

                """, to: "pod.yaml")
            #expect(try await mesh.host("mesh", "apply", file).isSuccess)
            func restarts() async throws -> [Int?] {
                try await kept(mesh, "pod").first?["programs"].list.map { $0["restarts"].number } ?? []
            }
            try await eventually("health") {
                try await mesh.host("mesh", "ps").output.contains("(healthy) (not ready)")
            }
            try mesh.write("", to: "open")
            try await eventually("readiness") { try await kept(mesh, "pod").first?["ready"].isTrue == true }
            unlink(mesh.work + "/well")
            try await eventually("a new start") { try await restarts() == [1, 0] }
            try await eventually("health again") {
                try await mesh.host("mesh", "ps").output.contains("(healthy)")
            }
            #expect(try await kept(mesh, "pod").first?["restarts"].number == 0)
            #expect(try await mesh.host("mesh", "rm", "pod").isSuccess)
        }
    }
}
