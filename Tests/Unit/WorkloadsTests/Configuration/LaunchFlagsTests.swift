import Identity
import Primitives
import Testing
import Workloads

@Suite("Flags that a reload puts over the file")
struct LaunchFlagsTests {
    private let workload: WorkloadName
    private let from = IdentityPattern(namespace: .exactly("default"), name: .exactly("client"))

    init() throws { workload = try WorkloadName(namespace: "default", name: "web") }

    /// All of them, as their texts.
    private static let texts = [
        "version": ["2"], "user": ["www-data"], "datapath": ["slirp"], "consistency": ["eventual"],
        "records": ["required"], "records-kept": ["8MiB"], "otlp": ["none"], "serves": ["80"],
        "accepts": ["client:80"],
        "calls": ["web:81"], "egress": ["example.com:443"], "sockets": ["/run/a"],
        "addresses": ["private"], "lan": ["discover"], "run-directories": ["/run/app/"],
        "listen": ["127.0.0.1:7000"], "advertise": ["127.0.0.1:7001"],
        "publish": ["443:8443"], "publishes": ["orders.*@shop/*"], "subscribes": ["orders.*"],
        "log": ["10mb"], "image": ["nginx:1.27"], "environment": ["A=b c"], "folder": ["/srv"],
        "volumes": ["data:/var/lib/data"], "devices": ["/dev/dri"], "limits": ["memory=64m"],
    ]

    private func flags(_ texts: [String: [String]] = texts) throws -> LaunchFlags {
        var flags = LaunchFlags()
        flags.givesCommand = !texts.isEmpty
        let names = WorkloadNameContext(namespace: "default", trustDomain: nil)
        for (name, texts) in texts {
            let key = try #require(ConfigurationKey.named(name))
            for text in texts { try flags.parseFlagValue(text, for: key, names) }
        }
        return flags
    }

    @Test("the test's flags cover every configuration key that has a flag")
    func everyFlag() {
        let names = ConfigurationKey.all.filter { $0.flag != nil }.map(\.name)
        #expect(Set(names) == Set(LaunchFlagsTests.texts.keys).union(["workload", "namespace"]))
    }

    /// The bytes that earlier versions wrote, and left in the directories of workloads that still run.
    @Test("the bytes on the disk stay as they are")
    func bytes() throws {
        var values = WorkloadConfiguration(workload: workload)
        values.version = "2"
        values.records = .required
        values.serves = [ServicePort(80, .tcp)]
        let names: [CBOR] = [.text("version"), .text("records"), .text("command")]
        let bytes = CBOR.array([.bytes(values.encoded()), .array(names)]).encoded()
        let flags = try flags(["version": ["2"], "records": ["required"], "serves": ["80"]])
        #expect(flags.encoded(for: workload) == bytes)
        #expect(try LaunchFlags(canonical: bytes) == flags)
    }

    @Test("what is written is read back, whether all is given or nothing")
    func roundTrip() throws {
        for flags in [try flags(), LaunchFlags()] {
            #expect(try LaunchFlags(canonical: flags.encoded(for: workload)) == flags)
        }
    }

    @Test("bytes of another form are refused, wherever they are cut")
    func malformed() throws {
        let bytes = try flags().encoded(for: workload)
        for count in 0..<bytes.count {
            #expect(throws: CBORError.self) { try LaunchFlags(canonical: Array(bytes[..<count])) }
        }
        for item in [CBOR.null, .array([]), .array([.bytes([]), .array([])]), .array([.text(""), .null])] {
            #expect(throws: CBORError.self) { try LaunchFlags(canonical: item.encoded()) }
        }
    }

    @Test(
        "a flag's single value overrides the file's, a list extends the file's, and no flags change nothing")
    func extends() throws {
        var file = WorkloadConfiguration(workload: workload)
        file.version = "1"
        file.serves = [ServicePort(80, .tcp), ServicePort(90, .tcp)]
        file.accepts = [.init(from: from, ports: [90])]
        var merged = file
        LaunchFlags().apply(to: &merged)
        #expect(merged == file)
        let flags = try flags()
        flags.apply(to: &merged)
        #expect(merged.version == "2" && merged.datapath == .slirp && merged.user == .named("www-data"))
        #expect(merged.serves == file.serves)
        #expect(merged.accepts == [.init(from: from, ports: [80])])
        #expect(merged.egress == [.init(host: "example.com", port: 443)])
        let once = merged
        flags.apply(to: &merged)
        #expect(merged == once)
    }
}
