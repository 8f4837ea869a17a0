import Identity
import Primitives
import Testing
import Workloads

@Suite("Published ports")
struct PublicationTests {
    @Test(
        "a port is written as docker writes it",
        arguments: [
            ("8080", "8080", "*"), ("443:8443", "443:8443", "*"),
            ("127.0.0.1:80:8080", "127.0.0.1:80:8080", "127.0.0.1"),
            ("[::1]:80:8080", "[::1]:80:8080", "::1"), ("53/UDP", "53/udp", "*"),
            ("0.0.0.0:53:5353/udp", "0.0.0.0:53:5353/udp", "0.0.0.0"),
            ("localhost:80:8080", "127.0.0.1:80:8080", "127.0.0.1"), ("*:80:8080", "80:8080", "*"),
            ("80:web:80", "80:default/web:80", "*"), ("53:shop/dns:5353/udp", "53:shop/dns:5353/udp", "*"),
            ("[::1]:80:shop/web:8080", "[::1]:80:shop/web:8080", "::1"),
            ("[1:2:a::]:80", "[1:2:a::]:80", "1:2:a::"),
        ])
    func forms(text: String, spelling: String, address: String) throws {
        let publication = try PortPublication(parsing: text)
        #expect(publication.spelling == spelling)
        #expect(publication.address?.description ?? "*" == address)
    }

    @Test("options are read, and the canonical form keeps them")
    func options() throws {
        let text = "[2001:db8::1]:443:8443,from=192.0.2.0/24,from=2001:db8::/32,proxy=v2,accept-proxy"
        let publication = try PortPublication(parsing: text)
        #expect(publication.from.map(\.description) == ["192.0.2.0/24", "2001:db8::/32"])
        #expect(publication.header == .v2 && publication.expectsHeader)
        var configuration = WorkloadConfiguration(
            workload: try WorkloadName(namespace: "default", name: "web"))
        let before = configuration.encoded()
        configuration.publish = [publication]
        #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
        configuration.publish = []
        #expect(configuration.encoded() == before)
    }

    @Test(
        "an invalid published port is refused with a hint",
        arguments: [
            ("", "port"), ("0", "1 to 65535"), ("80:80:80:80", "brackets"), ("1.2.3:80:80", "address"),
            ("8080,from=home", "network"), ("8080,from=192.0.2.1/24", "192.0.2.0/24"),
            ("8080,proxy=v3", "v1, v2"),
            ("53/udp,proxy=v1", "UDP"), ("8080,fast", "from="), ("8000-8010", "list each port"),
            ("8080/sctp", "tcp or udp"), ("80:a/b/c/d:80", "b/c/d"),
        ])
    func refusals(text: String, hint: String) {
        do throws(ConfigurationError) {
            _ = try PortPublication(parsing: text)
            Issue.record("\(text) is taken")
        } catch {
            #expect(error.description.contains(hint), "\(error)")
        }
    }

    @Test("a port that leads to a workload needs that call, and no program")
    func callee() throws {
        var configuration = WorkloadConfiguration(workload: .gateway)
        let line = try PortPublication(parsing: "443:web:8443,from=192.0.2.0/24,proxy=v2", namespace: "shop")
        #expect(try PortPublication(parsing: line.spellingWithOptions) == line)
        configuration.publish = [line]
        #expect(configuration.contradictions().first?.error.fix.contains("--call shop/web:8443") == true)
        configuration.calls = [.init(peer: try #require(line.callee), port: 8443)]
        #expect(configuration.contradictions().isEmpty && configuration.isGateway)
        #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
        configuration.publish.append(try PortPublication(parsing: "80"))
        #expect(!configuration.isGateway)
    }

    @Test("a busy port leaves each other one its reserve, and a single port may have all")
    func shares() {
        let shares = PortConnectionQuota(maximum: 100)
        #expect(
            shares.canAcceptClient(portClientCount: 99, clientCountsPerPort: [99])
                && !shares.canAcceptClient(portClientCount: 100, clientCountsPerPort: [100]))
        #expect(
            shares.canAcceptClient(portClientCount: 74, clientCountsPerPort: [74, 0])
                && !shares.canAcceptClient(portClientCount: 75, clientCountsPerPort: [75, 0]))
        #expect(
            shares.canAcceptClient(portClientCount: 24, clientCountsPerPort: [75, 24])
                && !shares.canAcceptClient(portClientCount: 25, clientCountsPerPort: [75, 25]))
    }

    @Test("one port of the host is published once")
    func twice() throws {
        var configuration = WorkloadConfiguration(
            workload: try WorkloadName(namespace: "default", name: "web"))
        configuration.publish = try ["80:1", "127.0.0.1:80:2", "80/udp", "81:1"].map { text in
            try PortPublication(parsing: text)
        }
        #expect(configuration.contradictions().map(\.index) == [1])
    }

    @Test("a network holds its addresses and no others")
    func networks() throws {
        let network = try IPNetwork(parsing: "10.1.2.0/23")
        #expect(network.contains(IPAddress(v4: 0x0A01_03FF)) && !network.contains(IPAddress(v4: 0x0A01_0400)))
        #expect(try IPNetwork(parsing: "0.0.0.0/0").contains(IPAddress(v4: 7)))
        let wide = try IPNetwork(parsing: "2001:db8:0:8000::/49")
        #expect(wide.contains(try #require(IPAddress(literal: "2001:db8:0:ffff::1"))))
        #expect(!wide.contains(try #require(IPAddress(literal: "2001:db8:0:7fff::1"))))
        for text in [
            "::1", "::", "1::", "2001:db8::7", "1:2:3:4:5:6:7:8", "1:2:3:4:5:6:7::", "::2:3:4:5:6:7:8",
        ] {
            #expect(IPAddress(literal: text)?.isV6 == true, "\(text)")
        }
        #expect(IPAddress(literal: "::ffff:192.0.2.1")?.description == "192.0.2.1")
        #expect(IPAddress(literal: "1::2:0:0:3")?.description == "1::2:0:0:3")
    }

    @Test(
        "each client gets a substitute address, and the least recently used one is reassigned when all are taken"
    )
    func substitutes() throws {
        var substitutes = SubstituteClientAddressPool()
        let clients = (0..<UInt32(SubstituteClientAddressPool.count)).map { IPAddress(v4: 0xC000_0200 + $0) }
        let first = clients.map { substitutes.assignSubstituteAddress(for: $0) }
        #expect(
            Set(first).count == SubstituteClientAddressPool.count && first[0].description == "198.19.255.1")
        #expect(substitutes.assignSubstituteAddress(for: clients[0]) == first[0])
        #expect(substitutes.assignSubstituteAddress(for: IPAddress(v4: 7)) == first[1])
        #expect(substitutes.all.contains { $0.address == first[1] && $0.client == IPAddress(v4: 7) })
    }
}
