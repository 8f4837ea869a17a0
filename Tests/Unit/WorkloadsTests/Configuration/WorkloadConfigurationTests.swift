import Identity
import Primitives
import Testing
import Workloads

@Suite struct WorkloadConfigurationTests {
    func full() throws -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(
            workload: try WorkloadName(namespace: "shop", name: "web"))
        configuration.version = "1.4.2"
        configuration.command = ["nginx", "-g", "daemon off;"]
        configuration.user = .named("www-data")
        configuration.serves = [ServicePort(8080, .tcp), ServicePort(53, .udp)]
        configuration.accepts = [
            .init(from: IdentityPattern(namespace: .exactly("shop"), name: .any), ports: [8080]),
            .init(from: IdentityPattern(namespace: .any, name: .any), ports: []),
        ]
        configuration.calls = [
            .init(target: try WorkloadName(namespace: "shop", name: "db"), port: 5432),
            .init(target: try WorkloadName(namespace: "shop", name: "cache"), port: nil),
        ]
        configuration.egress = [.init(host: "example.org", port: 443)]
        configuration.datapath = .slirp
        configuration.sockets = ["/run/postgresql"]
        configuration.listen = ["0.0.0.0:7000"]
        configuration.advertise = ["192.0.2.1:7000"]
        return configuration
    }

    @Test("the canonical form is read back as it was written")
    func roundTrip() throws {
        let configuration = try full()
        #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
    }

    @Test("single hosts of egress are encoded as by earlier versions, which pass over all other lines")
    func egress() throws {
        func fields(_ egress: [WorkloadConfiguration.Egress]) throws -> CBORFields {
            var configuration = try full()
            configuration.egress = egress
            return try CBORFields(try CBOR(canonical: configuration.encoded()), of: "")
        }
        let single = WorkloadConfiguration.Egress(host: "example.org", port: 443)
        let pairs = CBOR.array([.array([.text("example.org"), .unsigned(443)])])
        let released = try fields([single])
        #expect(released[10] == pairs && released[21] == nil)
        let both = try fields([.init(.addresses(.outside), 443...443), single])
        #expect(both[10] == pairs)
        #expect(both[21] == .array([.array([.unsigned(0), .text("public:443")])]))

        var mixed = try full()
        mixed.egress = [
            .init(.addresses(.outside), .allPorts), single, .init(.addresses(.lan), 80...90),
            .init(.host("example.com"), .allPorts),
        ]
        let bytes = mixed.encoded()
        #expect(try WorkloadConfiguration(canonical: bytes) == mixed)
        for index in bytes.indices {
            for bit in 0..<8 {
                var changed = bytes
                changed[index] ^= 1 << UInt8(bit)
                _ = try? WorkloadConfiguration(canonical: changed)
            }
        }
    }

    @Test("no cut and no flipped bit of the canonical form traps")
    func damaged() throws {
        let bytes = try full().encoded()
        for length in bytes.indices { _ = try? WorkloadConfiguration(canonical: Array(bytes.prefix(length))) }
        for index in bytes.indices {
            for bit in 0..<8 {
                var changed = bytes
                changed[index] ^= 1 << UInt8(bit)
                if let read = try? WorkloadConfiguration(canonical: changed) {
                    #expect(read.encoded() == changed)
                }
            }
        }
    }

    @Test(
        "patterns match whole parts",
        arguments: [
            ("client", "own", "client", true), ("client", "own", "client2", false), ("*", "own", "x", true),
            ("*", "other", "x", false), ("other/*", "other", "x", true), ("*/*", "other", "x", true),
        ])
    func patterns(pattern: String, namespace: String, name: String, matches: Bool) throws {
        let pattern = try IdentityPattern(parsing: pattern, namespace: "own", trustDomain: "d")
        #expect(pattern.matches(try WorkloadName(namespace: namespace, name: name)) == matches)
    }

    @Test("another trust domain in a pattern is an error, one's own is not")
    func domains() throws {
        #expect(throws: IdentityError.foreignDomain("else")) {
            try IdentityPattern(parsing: "else/ns/w", namespace: "own", trustDomain: "d")
        }
        _ = try IdentityPattern(parsing: "d/ns/w", namespace: "own", trustDomain: "d")
    }

    @Test(
        "names are DNS labels, and the reserved ones refused",
        arguments: ["", "-a", "a-", "A", "a.b", "a_b", "state"])
    func names(name: String) {
        #expect(throws: IdentityError.self) { try WorkloadName(namespace: "default", name: name) }
    }

    @Test("a name of 63 bytes is taken, one of 64 refused")
    func nameLength() throws {
        _ = try WorkloadName(namespace: "n", name: String(repeating: "a", count: 63))
        #expect(throws: IdentityError.self) {
            try WorkloadName(namespace: "n", name: String(repeating: "a", count: 64))
        }
        #expect(throws: IdentityError.reserved("v--2")) { try WorkloadName(namespace: "v--2", name: "a") }
    }

    @Test("launcher and sidecar read each other's messages")
    func launchMessages() throws {
        let start = SidecarStartParameters(
            configuration: [1], instance: InstanceID([UInt8](repeating: 3, count: 16))!, incarnation: 2,
            runtimeDirectory: "/r", stateDirectory: "/s", configDirectory: "/c", executableDigest: nil,
            configurationPath: "/w.yaml", joins: true, logsToStandardError: false, executable: "/x")
        for message in [
            LauncherMessage.start(start), .network(.init(datapath: .veth, hasTAP: true, hasIPv6: true)),
            .workload(processID: 77), .finish(waitStatus: -1),
        ] {
            #expect(try LauncherMessage(canonical: message.encoded()) == message)
        }
        for message in [
            SidecarMessage.ready, .failed("why"), .needsNode, .startStack, .endStack, .startScripts,
            .endScripts,
        ] {
            #expect(try SidecarMessage(canonical: message.encoded()) == message)
        }
    }

    @Test(
        "launcher and sidecar messages ignore unknown fields, and keep the first release's layout")
    func launchMessagesOfOtherReleases() throws {
        let start = SidecarStartParameters(
            configuration: [1], instance: InstanceID([UInt8](repeating: 3, count: 16))!, incarnation: 2,
            runtimeDirectory: "/r", stateDirectory: "/s", configDirectory: "/c", executableDigest: nil,
            configurationPath: "/w.yaml", joins: true, logsToStandardError: false, executable: "/x")
        func parts(_ bytes: [UInt8]) throws -> [CBOR] {
            guard case .array(let parts) = try CBOR(canonical: bytes) else { return [] }
            return parts
        }
        // As the first release counts them.
        let launcher: [(LauncherMessage, Int)] = [
            (.start(start), 13), (.network(.init(datapath: .veth, hasTAP: true, hasIPv6: true)), 4),
            (.workload(processID: 77), 2), (.finish(waitStatus: -1), 2), (.published, 1),
        ]
        for (message, count) in launcher {
            let parts = try parts(message.encoded())
            #expect(parts.count == count)
            #expect(try LauncherMessage(canonical: CBOR.array(parts + [.text("later")]).encoded()) == message)
        }
        let sidecar: [(SidecarMessage, Int)] = [
            (.ready, 1), (.failed("why"), 2), (.needsNode, 1), (.startStack, 1), (.endStack, 1),
            (.startScripts, 1), (.endScripts, 1), (.refused("this"), 2),
        ]
        for (message, count) in sidecar {
            let parts = try parts(message.encoded())
            #expect(parts.count == count)
            #expect(try SidecarMessage(canonical: CBOR.array(parts + [.text("later")]).encoded()) == message)
        }
        for message in [LauncherMessage.speaks(1), .kept("tcp 198.18.0.53:53"), .dials, .packets] {
            #expect(try LauncherMessage(canonical: message.encoded()) == message)
        }
        for message in [
            SidecarMessage.speaks(1), .verdict(7, passes: true), .verdict(8, passes: false), .keep("a"),
            .release("a"), .goOn(.max),
        ] {
            #expect(try SidecarMessage(canonical: message.encoded()) == message)
        }
        let line = try PortPublication(parsing: "80:web:8080")
        for message in [LauncherMessage.leave, .port(line, failure: 98)] {
            #expect(try LauncherMessage(canonical: message.encoded()) == message)
        }
        for message in [
            SidecarMessage.left, .openPort(line), .keepPorts([line, line]), .clientRefused, .handsOver,
        ] {
            #expect(try SidecarMessage(canonical: message.encoded()) == message)
        }
        let later = CBOR.array([.unsigned(99), .null]).encoded()
        #expect(
            try LauncherMessage(canonical: later) == .unknown && SidecarMessage(canonical: later) == .unknown)
        #expect(throws: CBORError.self) { try LauncherMessage(canonical: [0x81, 0x03]) }
        #expect(throws: CBORError.self) { try SidecarMessage(canonical: [0x81, 0x02]) }
    }
}
