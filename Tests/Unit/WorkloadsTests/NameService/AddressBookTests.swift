import Identity
import Primitives
import Testing

@testable import Workloads

@Suite struct AddressBookTests {
    private let domain = TrustDomainID([UInt8](repeating: 7, count: 32))!

    private func spec(_ name: String, count: UInt64 = 1, salt: UInt16? = nil) -> WorkloadSpec {
        var spec = WorkloadSpec(
            workload: try! WorkloadName(namespace: "p", name: name), configuration: [], source: "",
            directory: "/")
        spec.placement.count = .number(count)
        spec.addressing = salt.map { .own(salt: $0, listNames: ["all"]) }
        return spec
    }

    @Test("a later service that takes an instance's address is named, and the next salt is free")
    func clash() throws {
        let web = spec("web", count: 50, salt: 0)
        var book = VirtualAddressDirectory(domain: domain, hosts: [], specs: [web])
        let salt = book.chooseInstanceAddressSalt(for: web, preferring: nil)
        book.add(spec("web", count: 50, salt: salt))
        #expect(book.collisions.isEmpty && book.chooseInstanceAddressSalt(for: web, preferring: salt) == salt)
        let later = try #require(
            (0..<100_000).lazy.map { spec("s\($0)") }.first {
                book.owners(of: VirtualAddressTable.preferredAddress($0.workload, domain: domain)).first?
                    .label
                    != nil
            })
        book.add(later)
        #expect(
            book.collisions.map { [$0.instance.workload, $0.other.workload] } == [
                [web.workload, later.workload]
            ])
        let next = book.chooseInstanceAddressSalt(for: web, preferring: salt)
        book.add(spec("web", count: 50, salt: next))
        #expect(next != salt && book.collisions.isEmpty)
    }

    @Test(
        "an instance gets its preferred address or none, workloads avoid it, and instance addresses aren't saved"
    )
    func table() throws {
        let (own, web) = (spec("own").workload, spec("web").workload)
        var table = VirtualAddressTable(domain: domain, own: own)
        let saved = table.encoded()
        let tags = (0..<1_000).map { InstanceAddressHashInput(label: "\($0)", salt: 0) }
        let given = tags.map { table.assignAddress(to: web, instance: $0) }
        #expect(given.contains(nil) && Set(given.compactMap { $0 }).count == given.count { $0 != nil })
        for case (let tag, let address?) in zip(tags, given) {
            #expect(address == VirtualAddressTable.preferredAddress(web, instance: tag, domain: domain))
        }
        #expect(table.encoded() == saved)
        for number in 0..<300 {
            let address = table.assignAddress(to: spec("s\(number)").workload)?.address
            #expect(address != nil && !given.contains(address))
        }
    }

    @Test("addresses and ports of the own host are no part of a version, and earlier releases read the ports")
    func orders() throws {
        var web = spec("web", count: 2, salt: 3)
        web.published = [
            try PortPublication(parsing: "1:2"), try PortPublication(parsing: "7003:80,own-host"),
        ]
        #expect(try WorkloadSpec(canonical: web.encoded()) == web)
        #expect(web.versionHash(restartCount: 0) == spec("web").versionHash(restartCount: 0))
        let gateway = try #require(GatewayConfigBuilder.gatewayConfiguration(for: [web], current: nil))
        #expect(
            try WorkloadConfiguration(canonical: gateway.encoded()).publish.map(\.isOnOwnHost) == [
                false, true,
            ])
        let lines = try CBORFields(CBOR(canonical: web.encoded()), of: "spec")[140]?.asArray
        #expect(lines?.map { $0.asArray?.count } == [7, 7])
    }

    @Test(arguments: ["", "2", "2 65536", "2 x", "A 0", "a.b 0", String(repeating: "a", count: 61) + " 0"])
    func badStatement(_ text: String) { #expect(InstanceAddressAndDNSInfo(parsing: text.utf8) == nil) }
}
