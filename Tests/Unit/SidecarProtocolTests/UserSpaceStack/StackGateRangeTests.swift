import Identity
import Primitives
import SidecarLogic
import Testing
import Workloads

@Suite("The gate and networks")
struct StackGateRangeTests {
    /// 192.168.1.1 and 93.184.216.1 are the host's own, 192.168.1/24 is its network.
    private static func bench(_ lines: (EgressAddresses, ClosedRange<UInt16>)...) -> GateBench {
        let bench = GateBench(.veth) { address in
            switch address.number {
            case 0xC0A8_0101, 0x5DB8_D801: .host
            case 0xC0A8_0100...0xC0A8_01FF: .link
            default: .elsewhere
            }
        }
        for (addresses, ports) in lines {
            #expect(bench.allow(EgressRange(addresses, ports), until: nil))
        }
        return bench
    }

    private static func network(_ text: String) throws -> EgressAddresses {
        .network(try IPNetwork(parsing: text))
    }

    @Test(
        "each egress network reaches only its own addresses, never the host, link-local or metadata addresses",
        arguments: [
            ("93.184.216.34", ["public", "all"]), ("93.184.216.1", []), ("192.168.1.1", []),
            ("192.168.1.7", ["lan", "192.168", "all"]), ("192.168.2.7", ["192.168", "all"]),
            ("10.0.0.1", ["all"]), ("169.254.169.254", []), ("168.63.129.16", []), ("100.100.100.200", []),
            ("127.0.0.1", []), ("0.0.0.0", []), ("198.19.0.1", []), ("224.0.0.1", []),
        ])
    func reach(text: String, by names: [String]) throws {
        let address = try #require(IPv4Address(text))
        let all: [(String, EgressAddresses)] = [
            ("public", .outside), ("lan", .lan), ("192.168", try Self.network("192.168.0.0/16")),
            ("all", try Self.network("0.0.0.0/0")),
        ]
        for (name, addresses) in all {
            let bench = Self.bench((addresses, 80...90))
            let isOpen = names.contains(name)
            #expect(bench.receive(SampleFrames(to: address).tcp(1, 80)).reachesStack == isOpen, "\(name)")
            #expect(bench.receive(SampleFrames(to: address).udp(1, 90)).reachesStack == isOpen, "\(name)")
            #expect(!bench.receive(SampleFrames(to: address).tcp(1, 91)).reachesStack, "\(name)")
        }
    }

    @Test("a flow ends with the last line that allows it")
    func revocation() throws {
        let bench = Self.bench((.outside, .allPorts), (try Self.network("93.0.0.0/8"), 443...443))
        let https = IPv4Endpoint(SampleFrames.outside, 443)
        #expect(bench.allow(https, .tcp, until: nil))
        let flow = StackFlowKey(.tcp, sourcePort: 40_000, destination: https)
        #expect(bench.receive(SampleFrames(to: https.address).tcp(40_000, 443)).contains(.open(flow)))
        _ = bench.registered(flow)
        #expect(bench.revoke(https).isEmpty)
        #expect(bench.revoke(EgressRange(.outside, .allPorts)).isEmpty)
        let cut = bench.revoke(EgressRange(try Self.network("93.0.0.0/8"), 443...443))
        #expect(cut.frames.first?.tcp?.flags == [.rst, .ack] && cut.egress.count == 1)
        #expect(!bench.receive(SampleFrames(to: https.address).tcp(40_001, 443)).reachesStack)
    }

    @Test("an expired permission keeps open flows, opens no new ones, and frees its slot in a full table")
    func ends() {
        let bench = Self.bench()
        let range = EgressRange(.outside, .allPorts)
        #expect(bench.allow(range, until: bench.now + .seconds(1)))
        let flow = StackFlowKey(
            .tcp, sourcePort: 1, destination: IPv4Endpoint(SampleFrames.outside, 80))
        #expect(bench.receive(SampleFrames(to: SampleFrames.outside).tcp(1, 80)).reachesStack)
        _ = bench.registered(flow)
        for port in 2...Limits.stackRangesMaximum {
            let ports = UInt16(port)...UInt16(port)
            #expect(bench.allow(EgressRange(.lan, ports), until: nil))
        }
        let last = EgressRange(.lan, .allPorts)
        #expect(!bench.allow(last, until: nil))
        bench.now = bench.now + .seconds(1)
        #expect(bench.receive(SampleFrames(to: SampleFrames.outside).tcp(1, 80, .ack)).reachesStack)
        #expect(!bench.receive(SampleFrames(to: SampleFrames.outside).tcp(2, 80)).reachesStack)
        #expect(bench.allow(last, until: nil))
    }
}
