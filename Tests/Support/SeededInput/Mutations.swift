import Foundation

/// Valid messages with small changes, which every parser has to survive.
package enum Mutations {
    /// A property: it ends the process where it doesn't hold, which is how a fuzzer finds it.
    package typealias Property = (name: String, check: @Sendable ([UInt8]) -> Void)

    /// `make fuzz` sets other numbers; a failure is found again by its seed.
    package static let rounds = number("MESH_FUZZ_ROUNDS") ?? 3000
    static let seed = number("MESH_FUZZ_SEED") ?? 2026

    private static func number(_ variable: String) -> Int? {
        ProcessInfo.processInfo.environment[variable].flatMap { Int($0) }
    }

    /// Runs the property `name` on each seed, on `rounds` mutations of them, and on nothing at all.
    package static func check(
        _ name: String, of properties: [Property], from seeds: [[UInt8]], rounds: Int = rounds
    ) throws {
        guard let check = properties.first(where: { $0.name == name })?.check else {
            throw UnknownProperty(name: name)
        }
        var numbers = SeededNumbers(state: UInt64(seed))
        for seed in seeds { check(seed) }
        for _ in 0..<rounds { check(mutated(seeds.randomElement(using: &numbers)!, &numbers)) }
        check([])
    }

    struct UnknownProperty: Error { var name: String }

    /// `seed` with one to four bytes changed, removed, added or repeated.
    package static func mutated(_ seed: [UInt8], _ numbers: inout SeededNumbers) -> [UInt8] {
        var bytes = seed
        for _ in 0..<Int.random(in: 1...4, using: &numbers) {
            guard let at = bytes.indices.randomElement(using: &numbers) else { return [0] }
            switch Int.random(in: 0..<7, using: &numbers) {
            case 0: bytes[at] ^= 1 << UInt8.random(in: 0..<8, using: &numbers)
            case 1: bytes[at] = .random(in: 0...255, using: &numbers)
            case 2: bytes.removeSubrange(at...)
            case 3: bytes.remove(at: at)
            case 4: bytes.insert(.random(in: 0...255, using: &numbers), at: at)
            case 5:
                // A head that promises more than there is.
                bytes[at] = [0x5B, 0x7B, 0x9B, 0xBB, 0x9A, 0xBF, 0xFF].randomElement(using: &numbers)!
            default:
                let end = Int.random(in: at..<bytes.count, using: &numbers)
                bytes.insert(contentsOf: bytes[at...end], at: at)
            }
        }
        return bytes
    }
}
