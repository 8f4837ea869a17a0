import Identity
import Primitives
import Testing
import Workloads

@Suite struct OutputRetentionTests {
    @Test(
        "sizes are docker's, with a number of files",
        arguments: [
            ("10mb", 10 << 20, 5, "10MiB"), ("10m,keep=3", 10 << 20, 3, "10MiB,keep=3"),
            ("file", 20 << 20, 5, "20MiB"), ("json-file,max-file=2", 20 << 20, 2, "20MiB,keep=2"),
            ("64KiB", 64 << 10, 5, "64KiB"), ("100001", 100_001, 5, "100001"),
            ("1TiB", 1 << 40, 5, "1024GiB"),
            ("file,keep=100", 20 << 20, 100, "20MiB,keep=100"),
        ] as [(String, UInt64, UInt64, String)])
    func read(text: String, bytes: UInt64, files: UInt64, spelling: String) throws {
        let keeping = try #require(try ConfigurationGrammar.parseOutputRetention(text))
        #expect(keeping == OutputRetention(bytes: bytes, files: files))
        #expect(keeping.description == spelling)
        #expect(try ConfigurationGrammar.parseOutputRetention(spelling) == keeping)
        var configuration = WorkloadConfiguration(workload: try WorkloadName(namespace: "a", name: "b"))
        configuration.log = keeping
        #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
    }

    @Test(
        "an invalid or out-of-range log size is refused",
        arguments: [
            "", "10 apples", "65535", "1025GiB", "10mb,keep=0", "10mb,keep=101", "10mb,3", "none,keep=3",
        ])
    func wrong(text: String) {
        #expect(throws: ConfigurationError.self) { try ConfigurationGrammar.parseOutputRetention(text) }
    }

    @Test("a configuration without a log is encoded as before there were any")
    func absent() throws {
        #expect(try ConfigurationGrammar.parseOutputRetention("none") == nil)
        let configuration = WorkloadConfiguration(workload: try WorkloadName(namespace: "a", name: "b"))
        let fields = try CBORFields(try CBOR(canonical: configuration.encoded()), of: "configuration")
        #expect(fields[24] == nil)
    }
}
