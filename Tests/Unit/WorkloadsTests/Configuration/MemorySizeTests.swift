import Primitives
import Testing
import Workloads

@Suite struct MemorySizeTests {
    @Test(
        "an amount of memory is read as docker reads it",
        arguments: [
            ("268435456", 256 << 20), ("268435456b", 256 << 20), ("256MiB", 256 << 20), ("256M", 256 << 20),
            ("256MB", 256 << 20), ("256 MB", 256 << 20), ("256mb", 256 << 20), ("256m", 256 << 20),
            ("256Mi", 256 << 20), ("0.25GiB", 256 << 20), ("0.25 gb", 256 << 20), ("1g", 1 << 30),
            ("1GiB", 1 << 30), ("1073741824", 1 << 30), ("1TiB", 1 << 40), ("2048k", 2 << 20),
            ("1048576", 1 << 20),
        ] as [(String, UInt64)])
    func sizes(_ text: String, _ bytes: UInt64) throws {
        #expect(try ConfigurationGrammar.memory(text) == bytes)
    }

    @Test("what is no amount, or one that no state can have, is refused by its reason")
    func refused() {
        for (text, reason) in [
            ("", "no amount"), ("MiB", "no amount"), ("-1GiB", "no amount"), ("1.2.3GiB", "no amount"),
            (".5GiB", "no amount"), ("1 0MiB", "no amount"), ("1GiBs", "no amount"), ("1e9", "no amount"),
            ("0x100000000", "no amount"), ("inf", "no amount"),
            ("\(Limits.stateMemoryMinimum - 1)", "too little"), ("1048577TiB", "more memory than"),
        ] {
            let error = #expect(throws: ConfigurationError.self) { try ConfigurationGrammar.memory(text) }
            #expect(error?.description.contains(reason) == true, "\(text): \(error.map { "\($0)" } ?? "")")
        }
        #expect(throws: Never.self) { try ConfigurationGrammar.memory("\(Limits.stateMemoryMaximum)") }
    }
}
