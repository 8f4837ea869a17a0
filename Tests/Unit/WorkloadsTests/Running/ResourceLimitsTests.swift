import Primitives
import Testing

@testable import Identity
@testable import Workloads

@Suite("What a workload may take of its host") struct ResourceLimitsTests {
    private func limits(_ texts: String...) throws(ConfigurationError) -> ResourceLimits {
        var limits = ResourceLimits()
        for text in texts { try ConfigurationGrammar.parseResourceLimit(text, into: &limits) }
        return limits
    }

    @Test(
        "memory is read in every spelling of compose's",
        arguments: [
            ("67108864", 64 << 20), ("67108864b", 64 << 20), ("65536k", 64 << 20), ("65536kb", 64 << 20),
            ("64m", 64 << 20), ("64M", 64 << 20), ("64mb", 64 << 20), ("64MiB", 64 << 20),
            ("0.5g", 512 << 20),
            ("2gb", 2 << 30), ("2 GB", 2 << 30), ("1t", 1 << 40), ("0", 0), ("0m", 0), ("-1", 0), ("none", 0),
        ] as [(String, UInt64)])
    func memory(_ text: String, _ bytes: UInt64) throws {
        #expect(try limits("memory=\(text)").memory == bytes)
    }

    @Test("processors and processes are read, too, and all of it is written and read again")
    func others() throws {
        let all = try limits("memory=512MiB", "cpus=0.5", "pids=100")
        #expect((all.processors, all.processes) == (500, 100))
        #expect(try limits("cpu=250m").processors == 250)
        #expect(try limits("processors=0", "processes=-1") == ResourceLimits())
        #expect(all.limitedResourceNames == ["memory", "processors", "processes"])
        #expect(try ResourceLimits(all.item) == all)
        guard case .list(let items) = all.value else { throw CBORError.unexpected(field: "limits") }
        var again = ResourceLimits()
        for case .text(let text) in items { try ConfigurationGrammar.parseResourceLimit(text, into: &again) }
        #expect(again == all)
        var configuration = WorkloadConfiguration(workload: try WorkloadName(namespace: "a", name: "b"))
        configuration.limits = all
        #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
    }

    @Test(
        "an invalid resource limit is refused with a fix",
        arguments: [
            "memory", "memory=much", "memory=-5m", "memory=5m", "memory=1048577t", "cpus=0.001", "cpus=few",
            "cpus=100001", "pids=1.5", "pids=4194305", "disk=1g",
        ])
    func refused(_ text: String) {
        let error = #expect(throws: ConfigurationError.self) { try limits(text) }
        #expect(error?.fix.isEmpty == false)
    }

    @Test("the least and the most are allowed")
    func edges() throws {
        #expect(try limits("memory=6m").memory == Limits.memoryLimitMinimum)
        #expect(try limits("memory=1048576t").memory == 1 << 60)
        #expect(try limits("cpus=0.01").processors == Limits.processorLimitMinimum)
        #expect(try limits("pids=4194304").processes == Limits.processLimitMaximum)
    }

    @Test(
        "a shared group's limit is the sum of its members' limits, or unlimited if any member has none"
    )
    func together() throws {
        let one = try limits("memory=64m", "cpus=1")
        let other = try limits("memory=32m")
        #expect(ResourceLimits(together: [one, other]) == (try limits("memory=96m")))
        #expect(ResourceLimits(together: []) == ResourceLimits())
    }

    @Test("an exceeded limit is printed in a unit that represents it exactly")
    func words() throws {
        #expect(try limits("memory=64m").memoryLimitMessage == "exceeded its limit of 64 MiB of memory")
        #expect(ResourceLimits.formattedSize(1536 << 20) == "1536 MiB")
        #expect(ResourceLimits.formattedSize(6_291_457) == "6291457 bytes")
    }
}
