import Testing
import Workloads

@Suite struct HostRoutesTests {
    private static let header: String =
        "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n"
    private static let bridge: String = "docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n"
    private static let global: String = "20010db8000000000000000000000007 02 40 00 80     eth0\n"
    private static let linkLocal: String = "fe800000000000000000000000000007 02 40 20 80     eth0\n"

    private func warning(_ lines: [String], routes: String, ipv6: String = HostRoutesTests.global) throws
        -> String?
    {
        let egress: [WorkloadConfiguration.Egress] = try lines.map { try .init(parsing: $0) }
        return HostRoutes(routes: Self.header + routes, ipv6Addresses: ipv6).missingRouteWarning(for: egress)?
            .what
    }

    @Test("a host with only IPv6 names the lines that have no route")
    func onlyIPv6() throws {
        let lines: [String] = [
            "public", "lan", "example.org:443", "172.17.0.9:80", "172.16.0.0/12", "10.0.0.0/8",
            "[fd00::1]:80",
        ]
        let withBridge: String = try #require(try warning(lines, routes: Self.bridge))
        #expect(withBridge.hasPrefix("egress to public, example.org:443, 10.0.0.0/8 has no route"))
        #expect(try warning(["lan"], routes: "")?.hasPrefix("egress to lan has") == true)
        #expect(try warning([], routes: "") == nil)
    }

    @Test("a default route is a way out, unless it rejects its packets")
    func defaultRoute() throws {
        #expect(try warning(["public"], routes: "eth0 00000000 0100000A 0003 0 0 0 00000000 0 0 0\n") == nil)
        #expect(try warning(["public"], routes: "tun0 00000080 0100000A 0003 0 0 0 00000080 0 0 0\n") == nil)
        #expect(try warning(["public"], routes: "* 00000000 00000000 0201 0 0 0 00000000 0 0 0\n") != nil)
    }

    @Test("a host without any network gets no warning about IPv6")
    func offline() throws {
        #expect(try warning(["public"], routes: "", ipv6: Self.linkLocal) == nil)
    }
}
