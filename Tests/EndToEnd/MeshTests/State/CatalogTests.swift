import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Users and functions, at real replicas", .scheduled(.busy))
struct CatalogTests {
    private static let library = """
        function load "$(printf '%s\\n' '#!lua name=counting' \
        'redis.register_function("up", function(keys, words) return redis.call("incrby", words[1], 1) end)')"
        """
    private static let ann = "--no-auth-warning --user ann --pass word "
    private static let root = "--no-auth-warning --pass secret "

    @Test(
        "ACL users and functions reach every replica, and survive FLUSHALL, a snapshot and a full restart",
        arguments: [false, true])
    func replicated(isStrong: Bool) async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let ann = Self.ann
            let root = Self.root
            let first = try ReplicaShell(mesh, isStrong: isStrong)
            try await first.comes(Self.library, to: "counting")
            let second = try ReplicaShell(mesh, isStrong: isStrong)
            try await second.comes("fcall up 0 a1", to: "1")
            #expect(try await second.ask("acl setuser ann on '>word' '~a*' +@all -@admin") == "OK")
            #expect(try await second.ask("acl setuser default '>secret'") == "OK")
            try await first.comes("get a1", to: "NOAUTH Authentication required.")
            #expect(try await first.ask(root + "flushall") == "OK")
            try await second.comes(root + "dbsize", to: "0")
            for replica in [first, second] {
                #expect(
                    try await replica.ask(ann + "fcall up 0 b").hasPrefix("ERR The user executing the script")
                )
                #expect(try await replica.ask(ann + "set b 1").hasPrefix("NOPERM"))
            }
            #expect(try await second.ask(ann + "fcall up 0 a1") == "1")
            try await first.comes(ann + "get a1", to: "1")
            #expect(try await first.ask(root + "bgsave") == "Background saving started")
            try await second.end()
            try await first.end()

            let again = try ReplicaShell(mesh, isStrong: isStrong)
            #expect(try await again.ask("get a1") == "NOAUTH Authentication required.")
            #expect(try await again.ask(ann + "fcall up 0 a1") == "2")
            #expect(try await again.ask(root + "acl genpass").count == 64)
            #expect(try await again.ask(root + "info cpu").contains("used_cpu_user:"))
            try await again.end()

            let lost = try await mesh.host(
                "sh", "-ec",
                "cd \(mesh.work); mesh state export \(mesh.state)/data/default/app/slot-0 app.export; "
                    + "mv \(mesh.state)/data/default/app old; mesh state import --without-users app app.export"
            )
            #expect(lost.isSuccess, "\(lost)")
            let open = try ReplicaShell(mesh, isStrong: isStrong)
            #expect(try await open.ask("fcall up 0 a1") == "3")
            try await open.end()
        }
    }
}
