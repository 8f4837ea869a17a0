import Testing

@testable import Identity
@testable import Workloads

@Suite("The range of a workload's addresses")
struct RangeChoiceTests {
    private func ranges(
        egress: [String] = [], host: [String] = [], _ change: (inout AddressRangeSelector) -> Void = { _ in }
    ) throws -> String {
        var configuration = WorkloadConfiguration(workload: try WorkloadName(namespace: "default", name: "a"))
        configuration.egress = try egress.map { try .init(parsing: $0) }
        var choice = AddressRangeSelector(configuration)
        choice.hostNetworks = try host.map { try IPNetwork(parsing: $0) }
        change(&choice)
        #expect(InstanceAddressRanges(file: choice.ranges.fileContents) == choice.ranges)
        return "\(choice.ranges.own)" + (choice.ranges.alias.map { " and \($0)" } ?? "")
    }

    @Test("a new workload gets a private range that neither the host nor its egress has")
    func new() throws {
        #expect(
            try ranges(egress: ["public", "0.0.0.0/0"], host: ["192.168.1.0/24"])
                == "10.198.0.0/15 and 198.18.0.0/15")
        #expect(try ranges(host: ["10.199.3.0/24"]).hasPrefix("10.196.0.0/15"))
        #expect(try ranges(egress: ["10.198.0.7:80", "10.196.0.0/16"]).hasPrefix("10.194.0.0/15"))
        #expect(
            try ranges(host: ["10.0.0.0/9", "10.128.0.0/10", "10.192.0.0/11"]).hasPrefix("10.254.0.0/15"))
        #expect(try ranges(egress: ["10.0.0.0/8"], host: ["172.31.0.0/20"]).hasPrefix("172.28.0.0/15"))
        #expect(try ranges(egress: ["10.0.0.0/8", "172.16.0.0/12"]) == "198.18.0.0/15")
    }

    @Test("a workload keeps its range, unless its egress leads there or its config names another")
    func kept() throws {
        #expect(try ranges { $0.isEarlier = true } == "198.18.0.0/15 and 10.198.0.0/15")
        #expect(try ranges { ($0.isEarlier, $0.kept) = (true, .usual) }.hasPrefix("10.198."))
        #expect(
            try ranges(egress: ["10.0.0.0/8"], host: ["10.198.0.0/24"]) { $0.kept = .usual }.hasPrefix(
                "10.198."))
        #expect(try ranges(egress: ["10.199.0.1:80"]) { $0.kept = .usual }.hasPrefix("10.196."))
        #expect(
            try ranges(egress: ["lan"], host: ["10.198.0.0/24"]) { $0.kept = .usual }.hasPrefix("10.196."))
        #expect(
            try ranges { ($0.kept, $0.configuration.network.addresses) = (.original, .private) }.hasPrefix(
                "10.198."))
        #expect(
            try ranges { ($0.kept, $0.configuration.network.addresses) = (.usual, .range(.original)) }
                == "198.18.0.0/15")
        #expect(InstanceAddressRanges(file: nil) == InstanceAddressRanges(.original))
    }

    @Test(
        "a range is a private /15",
        arguments: ["10.198.0.0/16", "10.199.0.0/15", "8.8.0.0/15", "172.32.0.0/15", "ten", ""])
    func refused(_ text: String) {
        #expect(throws: ConfigurationError.self) { try VirtualAddressRange(parsing: text) }
    }

    @Test("a spec says whether its workload has private addresses, which is no part of its version")
    func spec() throws {
        let earlier = WorkloadSpec(
            workload: try WorkloadName(namespace: "default", name: "a"), configuration: [], source: "",
            directory: "/")
        var new = earlier
        new.hasPrivateAddresses = true
        #expect(
            try WorkloadSpec(canonical: new.encoded()) == new
                && new.versionHash(restartCount: 0) == earlier.versionHash(restartCount: 0))
        #expect(try !WorkloadSpec(canonical: earlier.encoded()).hasPrivateAddresses)
    }

    @Test("a host's own name server at such an address doesn't make it a workload")
    func resolver() {
        #expect(!WorkloadResolvConf.isWorkloadResolvConf(Array("nameserver 10.0.0.53\n".utf8)))
        #expect(
            WorkloadResolvConf.isWorkloadResolvConf(
                Array("nameserver 10.198.0.53\n\(WorkloadResolvConf.options)\n".utf8)))
    }
}
