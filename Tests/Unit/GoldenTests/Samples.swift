// Values of each format, with the functions that write and read them.

import Primitives

struct Sample {
    /// The format's name and the value's position in its list. A new value goes to the end of the list.
    let name: String
    let bytes: [UInt8]
    /// Reads bytes, compares the result with the value, and writes it again. Nil where the reader refuses.
    let read: ([UInt8]) throws -> (isEqual: Bool, rewritten: [UInt8])?
}

/// A format with the usual names for writing and reading.
protocol CanonicalFormat: Equatable {
    func encoded() -> [UInt8]
    init?(canonical bytes: [UInt8]) throws
}

struct Samples {
    private(set) var all: [Sample] = []
    let given: Fixtures

    init() throws {
        given = try Fixtures()
        try addIdentities()
        try addJoining()
        try addPolicies()
        try addNodeMessages()
        try addNodeAnswers()
        try addNodeFiles()
        try addGuests()
        try addSessions()
        try addWorkloads()
        try addLaunches()
        try addRunner()
        try addOrders()
        try addStatuses()
        try addAlerts()
        try addAgent()
        try addLineage()
        try addPools()
    }

    mutating func add<T: Equatable>(
        _ format: String, _ values: [T], write: @escaping (T) throws -> [UInt8],
        read: @escaping ([UInt8]) throws -> T?
    ) throws {
        try add(format, values, by: { $0 }, write: write, read: read)
    }

    /// For values that can't be compared as a whole: `part` picks the contents to compare.
    mutating func add<T, Part: Equatable>(
        _ format: String, _ values: [T], by part: @escaping (T) throws -> Part,
        write: @escaping (T) throws -> [UInt8], read: @escaping ([UInt8]) throws -> T?
    ) throws {
        for (index, value) in values.enumerated() {
            let sample = Sample(name: "\(format)/\(index)", bytes: try write(value)) { bytes in
                try read(bytes).map { try (part($0) == part(value), write($0)) }
            }
            all.append(sample)
        }
    }

    mutating func add<T: CanonicalFormat>(_ format: String, _ values: [T]) throws {
        try add(format, values, write: { $0.encoded() }, read: T.init(canonical:))
    }

    mutating func add<T: Equatable>(
        _ format: String, _ values: [T], item: @escaping (T) -> CBOR, read: @escaping (CBOR) throws -> T?
    ) throws {
        try add(format, values, write: { item($0).encoded() }, read: { try read(CBOR(canonical: $0)) })
    }
}

func with<T>(_ value: T, _ change: (inout T) throws -> Void) rethrows -> T {
    var value = value
    try change(&value)
    return value
}

/// The value with its optional fields unset, and then with those that `fill` sets.
func bareAndFull<T>(_ value: T, _ fill: (inout T) throws -> Void) rethrows -> [T] {
    [value, try with(value, fill)]
}

func filled(_ byte: UInt8, _ count: Int = 32) -> [UInt8] { [UInt8](repeating: byte, count: count) }
