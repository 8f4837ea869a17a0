import Foundation

/// Chooses the seeds of a simulation by the tier of tests that runs.
enum Seeds {
    /// The number of seeds in `make check` and `make test`, whose build is unoptimized.
    static let few: UInt64 = 2

    /// The seeds up to `last` in `make test-long`, and the first third of them in CI.
    static func through(_ last: UInt64) -> ClosedRange<UInt64> {
        through(max(few, (last + 2) / 3), long: last)
    }

    /// The seeds up to `last`, or up to `long` in `make test-long`. `MESH_TEST_SEED` runs one seed alone.
    static func through(_ last: UInt64, long: UInt64) -> ClosedRange<UInt64> {
        let environment: [String: String] = ProcessInfo.processInfo.environment
        if let seed = environment["MESH_TEST_SEED"].flatMap({ UInt64($0) }) { return seed...seed }
        if environment["MESH_TEST_QUICK"] != nil { return 1...min(few, last) }
        return 1...(environment["MESH_TEST_LONG"] == nil ? last : long)
    }
}
