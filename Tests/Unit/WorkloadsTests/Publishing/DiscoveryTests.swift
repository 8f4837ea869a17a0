import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import Workloads

@Suite("Relayed mDNS and SSDP")
struct DiscoveryTests {
    private static let own = IPAddress(v4: 0x0AC6_0102)
    private static let host = IPAddress(v4: 0xC0A8_0107)
    private static let record: [UInt8] = [0, 0, 1, 0x80, 1, 0, 0, 0, 120, 0, 4]

    @Test("the workload's address becomes the host's in A records and URLs, and nowhere else")
    func rewritten() {
        let own = Self.own
        let host = Self.host
        let text: [UInt8] = [0, 0, 16, 0, 1, 0, 0, 0, 120, 0, 4] + own.bytes
        #expect(
            MulticastDiscoveryGroup.mdns.replacingAddress(
                in: Self.record + own.bytes + text, workloadAddress: own, withHostAddress: host) == Self
                .record
                + host.bytes + text)
        let notice = MulticastDiscoveryGroup.ssdp.replacingAddress(
            in: Array("http://10.198.1.2:80/ http://10.198.1.23/".utf8), workloadAddress: own,
            withHostAddress: host)
        #expect(notice == Array("http://192.168.1.7:80/ http://10.198.1.23/".utf8))
    }

    @Test("questions of mDNS ask for answers to the group, and cut ones stay as long as they were")
    func questions() {
        func query(_ bit: UInt8) -> [UInt8] {
            let header: [UInt8] = [0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0]
            return header + [1, 0x80, 0, 0, 12, bit, 1, 0xC0, 12, 0, 1, bit, 1]
        }
        #expect(MulticastDiscoveryGroup.mdns.queryRequestingMulticastAnswers(query(0x80)) == query(0))
        for count in query(0).indices {
            #expect(
                MulticastDiscoveryGroup.mdns.queryRequestingMulticastAnswers(Array(query(0x80).prefix(count)))
                    .count == count)
        }
    }

    @Test("a changed packet is read or refused")
    func mutations() throws {
        let datagram = DiscoveryDatagram(
            source: Endpoint(Self.own, 5353), destination: MulticastDiscoveryGroup.mdns.endpoint,
            data: Self.record + Self.own.bytes)
        #expect(DiscoveryDatagram(packet: datagram.packet) == datagram)
        let property: Mutations.Property = (
            "discovery",
            { bytes in
                guard let read = DiscoveryDatagram(packet: bytes) else { return }
                precondition(DiscoveryDatagram(packet: read.packet) == read)
                precondition(
                    MulticastDiscoveryGroup.mdns.queryRequestingMulticastAnswers(read.data).count
                        == read.data.count)
                precondition(
                    MulticastDiscoveryGroup.mdns.replacingAddress(
                        in: read.data, workloadAddress: Self.own, withHostAddress: Self.host
                    ).count
                        == read.data.count)
            }
        )
        try Mutations.check("discovery", of: [property], from: [datagram.packet])
    }
}
