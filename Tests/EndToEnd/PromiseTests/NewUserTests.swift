// The first commands of the manual, as an ordinary user types them who has just logged in: with the session's own runtime
// directory, and nothing of mesh before.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("A new user's first commands", .scheduled(.medium))
struct NewUserTests {
    private func answers(_ host: Host, at number: Int) async throws -> Bool {
        try await host.start(
            ["curl", "-sS", "-m", "1", "-o", "/dev/null", "http://10.79.0.\(number):8090/"], as: "curl"
        ).outcome().isSuccess
    }

    private func join(_ logins: ArraySlice<Login>, by invitation: Outcome) async throws {
        #expect(invitation.isSuccess, "\(invitation)")
        let code = try #require(invitation.line.split(separator: "\n").last)
        for login in logins {
            let joined = try await login.type("mesh join \(code)")
            #expect(joined.isSuccess, "\(joined)")
        }
    }

    @Test("three machines run one compose file by the commands of the README, and outlive the first one")
    func readme() async throws {
        try Skip.unlessInstalled("busybox")
        let person = try await Setting(.veth, .ordinary).orSkip()
        try await LocalNetwork.with("first", "second", "third") { hosts in
            let logins = try hosts.map { try Login($0, person) }
            let layout = try await ImageMaker(mesh: hosts[0].mesh).make(
                "page", ["busybox"], more: "echo page >srv/index.html")
            let imported = try await logins[0].type("mesh image import \(layout) page")
            #expect(imported.isSuccess, "\(imported)")
            try logins[0].write(
                """
                services:
                  page:
                    image: page
                    command: [busybox, httpd, -f, -p, "80", -h, /srv]
                    ports: ["8090:80"]

                """, to: "compose.yaml")
            try await join(logins[1...], by: try await logins[0].type("mesh apply --invite 2"))
            for number in 1...3 {
                try await eventually("an answer at host \(number)") {
                    try await answers(hosts[0], at: number)
                }
            }
            try await outliveFirst(hosts, logins)
        }
    }

    private func outliveFirst(_ hosts: [Host], _ logins: [Login]) async throws {
        func listed(_ login: Login) async throws -> [JSON] {
            try JSON(parsing: try await login.type("mesh hosts --json").output).list
        }
        let first = try #require(try await listed(logins[0]).first { $0["own"].isTrue }?["host"].text)
        try await eventually("three managers") {
            try await listed(logins[1]).count { $0["manager"].isTrue } == 3
        }
        await hosts[0].kill()
        try logins[1].write("mesh: 1\nworkload: next\ncommand: [sleep, infinity]\n", to: "next.yaml")
        try logins[1].write("correct horse battery\n", to: "phrase")
        // Only the lost host had the page's image.
        let removal = try await logins[1].type("mesh hosts remove \(first)")
        #expect(
            removal.output.contains("removed host") && removal.error.contains("see mesh why"), "\(removal)")
        #expect(removal.ending == .exited(1))
        for command in [
            "mesh apply next.yaml", "mesh invite --managers",
            "mesh hosts backup second.backup --passphrase-file phrase",
        ] {
            let outcome = try await logins[1].type(command)
            #expect(outcome.isSuccess, "\(command): \(outcome)")
        }
    }

    @Test("hosts join by a code that was made before the first file was applied")
    func inviteFirst() async throws {
        let person = try await Setting(.veth, .ordinary).orSkip()
        try await LocalNetwork.with("first", "second") { hosts in
            let logins = try hosts.map { try Login($0, person) }
            let invitation = try await logins[0].type("mesh invite --may-run '*' --hosts 2")
            try logins[0].write(
                """
                mesh: 1
                workload: web
                command: [python3, -m, http.server, "8080", -d, /]
                publish: ["8090:8080"]

                """, to: "web.yaml")
            let applied = try await logins[0].type("mesh apply web.yaml")
            #expect(applied.isSuccess && applied.output.hasPrefix("default/web: running"), "\(applied)")
            try await join(logins[1...], by: invitation)
            let wide = try await logins[1].type("mesh ps --wide")
            #expect(wide.isSuccess, "\(wide)")
        }
    }
}
