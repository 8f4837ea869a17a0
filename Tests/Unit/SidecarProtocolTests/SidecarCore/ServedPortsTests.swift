import Primitives
import Testing

@testable import Identity
@testable import SidecarLogic
@testable import Workloads

@Suite struct ServedPortsTests {
    private func served(
        _ serves: [ServicePort], _ listeners: [ProgramListeningSocket], image: String = ""
    ) throws -> [String] {
        var configuration = WorkloadConfiguration(workload: try WorkloadName(namespace: "default", name: "a"))
        configuration.image.name = image
        configuration.serves = serves
        configuration.accepts = [.init(from: IdentityPattern(namespace: .any, name: .any), ports: [])]
        let read = try WorkloadConfiguration(canonical: configuration.encoded())
        #expect(read == configuration && read.servesDetectedPorts && read.contradictions().isEmpty)
        return read.servedPorts(of: listeners).map(\.description)
    }

    private let open = ProgramListeningSocket(ServicePort(8086, .tcp), isLocal: false)
    private let local = ProgramListeningSocket(ServicePort(8088, .tcp), isLocal: true)
    private let localDatagrams = ProgramListeningSocket(ServicePort(161, .udp), isLocal: true)

    @Test("without serves, TCP ports that others can reach")
    func found() throws {
        #expect(
            try served([], [open, local, ProgramListeningSocket(ServicePort(53, .udp), isLocal: false)]) == [
                "8086/tcp"
            ])
        #expect(try served([], [local]).isEmpty)
    }

    @Test("serves: any includes UDP ports, and loopback ports if the program has no others")
    func any() throws {
        #expect(try served([.any], [open, local, localDatagrams]) == ["8086/tcp"])
        #expect(try served([.any], [local, localDatagrams]) == ["161/udp", "8088/tcp"])
        let query = ProgramListeningSocket(ServicePort(32_768, .udp), isLocal: false)
        let last = ProgramListeningSocket(ServicePort(32_767, .udp), isLocal: false)
        #expect(try served([.any], [local, query]) == ["8088/tcp", "32768/udp"])
        #expect(try served([.any], [local, last]) == ["32767/udp"])
        #expect(try served([.any, ServicePort(40_000, .udp)], [open]) == ["8086/tcp", "40000/udp"])
        // As in a container.
        #expect(try served([.any], [local, localDatagrams], image: "redis:7").isEmpty)
    }

    @Test("a port may lead to another one of the program's, which a flag can change")
    func targets() throws {
        let key = try #require(ConfigurationKey.named("serves"))
        let names = WorkloadNameContext(namespace: "default", trustDomain: nil)
        func read(_ texts: [String]) throws -> WorkloadConfiguration {
            var configuration = WorkloadConfiguration(
                workload: try WorkloadName(namespace: "default", name: "a"))
            for text in texts { try key.read(text, names, &configuration) }
            return configuration
        }
        let read1 = try read(["80:8080", "53:5353/udp", "443", "90:90"])
        #expect(read1.serves.map(\.description) == ["80/tcp", "53/udp", "443/tcp", "90/tcp"])
        #expect(
            read1.serves.map { read1.programListeningPort(forDialled: $0).description } == [
                "8080/tcp", "5353/udp", "443/tcp", "90/tcp",
            ])
        #expect(read1.programListeningPort(forDialled: ServicePort(53, .tcp)).port == 53)
        #expect(try WorkloadConfiguration(canonical: read1.encoded()) == read1)
        var file = read1
        key.extend(try read(["80", "443:8443"]), &file)
        #expect(file.serves == read1.serves)
        #expect(file.targets == [ServicePort(53, .udp): 5353, ServicePort(443, .tcp): 8443])
        #expect(key.differs(file, read1))
        for text in ["80:", ":80", "80:0", "80:8080:1", "any:80", "80:8080/sctp"] {
            #expect(throws: ConfigurationError.self, "\(text)") { try read([text]) }
        }
    }

    @Test("of a range, the ports that the program has open are served")
    func ranges() throws {
        let key = try #require(ConfigurationKey.named("serves"))
        let names = WorkloadNameContext(namespace: "default", trustDomain: nil)
        var read = WorkloadConfiguration(workload: try WorkloadName(namespace: "default", name: "a"))
        for text in ["50000-50100/udp", "7000-7000", "8000-8001"] { try key.read(text, names, &read) }
        read.accepts = [.init(from: IdentityPattern(namespace: .any, name: .any), ports: [50_050])]
        #expect(try WorkloadConfiguration(canonical: read.encoded()) == read && read.contradictions().isEmpty)
        let datagrams = [49_999, 50_000, 50_100, 50_101, 8_000].map { ServicePort($0, .udp) }
        let listeners = (datagrams + [ServicePort(8_001, .tcp)]).map {
            ProgramListeningSocket($0, isLocal: false)
        }
        #expect(
            read.servedPorts(of: listeners + [open]).map(\.description) == [
                "7000/tcp", "8001/tcp", "50000/udp", "50100/udp",
            ])
        for text in ["2-1", "0-5", "1-65536", "1-2-3", "1-", "-1", "1-2/sctp", "1-2:3", "1--2"] {
            #expect(throws: ConfigurationError.self, "\(text)") { try key.read(text, names, &read) }
        }
    }

    @Test("a listener is reached at the own address, at loopback, and at all addresses")
    func places() throws {
        let own = IPAddress(v4: 0xC612_0105)
        let twin = IPAddress(high: 0xFD00 << 48, low: 0x0105)
        func isReached(_ address: IPAddress, isIPv6Only: Bool = false, hasIPv6: Bool = true) -> Bool {
            ListenerAddress(address, isIPv6Only: isIPv6Only).isReachableFromMesh(
                ipv4Address: own, ipv6Address: hasIPv6 ? twin : nil)
        }
        for number: UInt32 in [0, 0x7F00_0001, 0xC612_0105] { #expect(isReached(IPAddress(v4: number))) }
        // 127.0.0.2, and where clients from outside come.
        for number: UInt32 in [0x7F00_0002, 0xA9FE_4D02] { #expect(!isReached(IPAddress(v4: number))) }
        let any = IPAddress(high: 0, low: 0)
        #expect(isReached(any) && isReached(any, isIPv6Only: true) && isReached(any, hasIPv6: false))
        #expect(!isReached(any, isIPv6Only: true, hasIPv6: false))
        #expect(isReached(twin) && isReached(IPAddress(high: 0, low: 1)) && !isReached(twin, hasIPv6: false))
        #expect(isReached(IPAddress(high: 0, low: 0xFFFF_C612_0105), hasIPv6: false))
        #expect(!isReached(IPAddress(high: 0, low: 0xFFFF_0A00_0001)))
    }
}
