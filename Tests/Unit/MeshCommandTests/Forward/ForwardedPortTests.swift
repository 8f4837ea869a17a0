import Glibc
import Identity
import Primitives
import Testing

@testable import HostClient
@testable import HostSupport
@testable import MeshCommand

@Suite struct ForwardedPortTests {
    @Test(
        "a port is written as for docker and ssh",
        arguments: [
            ("db:5432", "127.0.0.1", nil, "default/db"), ("15432:db:5432", "127.0.0.1", 15432, "default/db"),
            ("127.0.0.2:80:shop/db:5432", "127.0.0.2", 80, "shop/db"),
            ("[::1]:80:db.shop.mesh:5432", "::1", 80, "shop/db"), ("[::1]:db:5432", "::1", nil, "default/db"),
            ("localhost:81:db.mesh:5432", "127.0.0.1", 81, "default/db"),
        ] as [(String, String, UInt16?, String)])
    func read(text: String, address: String, port: UInt16?, callee: String) throws {
        let read = try ForwardedPort(parsing: text, namespace: "default")
        #expect(read.address.description == address)
        #expect(read.port == port)
        #expect(read.callee.description == callee)
        #expect(read.calleePort == 5432)
    }

    @Test(
        "an invalid port mapping is a usage error that lists the valid forms",
        arguments: [
            "", "db", "5432", "db:", ":5432", ":db:5432", "db:0", "db:70000", "0:db:5432", "70000:db:5432",
            "x:db:5432", "db:5432:15432", "example.com:80", "192.0.2.1:80", "1:2:3:db:5432",
            "*:1:db:5432", "::1:80:db:5432", "80/udp:db:5432",
        ])
    func wrong(text: String) throws {
        let failure = #expect(throws: CommandError.self) {
            try ForwardedPort(parsing: text, namespace: "default")
        }
        #expect(failure?.exitCode == 64)
        #expect(failure?.what == "\"\(text)\" does not specify a valid port to forward")
        let forms: [String] = (failure?.fix ?? "").matches(of: /[0-9a-z.:]+:[0-9]+/).map { String($0.output) }
        #expect(forms == ["db:5432", "15432:db:5432", "127.0.0.1:15432:db:5432"])
        for form in forms {
            #expect(try ForwardedPort(parsing: form, namespace: "default").calleePort == 5432)
        }
    }

    @Test("a UDP port is refused with the protocol that can be forwarded")
    func datagrams() {
        let failure: CommandError? = #expect(throws: CommandError.self) {
            try ForwardedPort(parsing: "db:5432/udp", namespace: "default")
        }
        #expect(failure?.exitCode == 64)
        #expect(failure?.what == "db:5432/udp is UDP" && failure?.fix == "only TCP ports can be forwarded")
    }

    @Test("without a local port the first free one is used, and an explicit port that is taken is refused")
    func opened() throws {
        let first = try ForwardedPortListener(try ForwardedPort(parsing: "db:47311", namespace: "default"))
        defer { close(first.listener) }
        let second = try ForwardedPortListener(
            try ForwardedPort(parsing: "db:\(first.port)", namespace: "default"))
        defer { close(second.listener) }
        #expect(first.port >= 47311 && second.port > first.port)
        #expect(second.endpointText == "127.0.0.1:\(second.port)")
        let taken = #expect(throws: CommandError.self) {
            try ForwardedPortListener(try ForwardedPort(parsing: "\(first.port):db:1", namespace: "default"))
        }
        #expect(taken?.description.contains("ss -lnp") == true)
    }

    @Test(
        "a user's name becomes a workload's", arguments: [("Jo.Doe", "jo-doe"), ("_x_", "x"), ("a1", "a1")])
    func names(name: String, label: String) { #expect(Forward.dnsLabel(fromUserName: name) == label) }
}
