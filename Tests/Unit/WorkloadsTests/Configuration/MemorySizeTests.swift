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
        #expect(try ConfigurationGrammar.parseStateMemoryLimit(text) == bytes)
    }

    @Test("an invalid or out-of-range memory size is refused with its reason")
    func refused() {
        for (text, reason) in [
            ("", "not a valid"), ("MiB", "not a valid"), ("-1GiB", "not a valid"),
            ("1.2.3GiB", "not a valid"),
            (".5GiB", "not a valid"), ("1 0MiB", "not a valid"), ("1GiBs", "not a valid"),
            ("1e9", "not a valid"),
            ("0x100000000", "not a valid"), ("inf", "not a valid"),
            ("\(Limits.stateMemoryMinimum - 1)", "too little"), ("1048577TiB", "too much memory"),
        ] {
            let error = #expect(throws: ConfigurationError.self) {
                try ConfigurationGrammar.parseStateMemoryLimit(text)
            }
            #expect(error?.description.contains(reason) == true, "\(text): \(error.map { "\($0)" } ?? "")")
        }
        #expect(throws: Never.self) {
            try ConfigurationGrammar.parseStateMemoryLimit("\(Limits.stateMemoryMaximum)")
        }
    }
}
