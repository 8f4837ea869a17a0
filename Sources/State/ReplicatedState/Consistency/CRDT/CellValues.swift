// The types of cell values, and how they are shown to clients.

import Primitives

extension ByteString: CRDTCellValue {
    static func addIncrements(_ left: UInt64, _ right: UInt64) -> UInt64 { left &+ right }
    static func subtractIncrements(_ left: UInt64, _ right: UInt64) -> UInt64 { left &- right }
    func precedenceOverConcurrent(_ other: ByteString) -> Bool? { nil }
    func combine(into hash: inout StableHash) { hash.combine(self) }

    init(decimal value: Int64) { self.init(DecimalText.bytes(of: value)) }
}

/// The cell value of a set's member, which carries no data besides its presence.
struct SetMemberPresence: CRDTCellValue {
    static func addIncrements(_ left: UInt64, _ right: UInt64) -> UInt64 { left }
    static func subtractIncrements(_ left: UInt64, _ right: UInt64) -> UInt64 { left }
    func precedenceOverConcurrent(_ other: SetMemberPresence) -> Bool? { nil }
    func combine(into hash: inout StableHash) {}
}

/// A sorted set's score.
struct SortedSetScore: CRDTCellValue {
    /// The score's bit pattern. Comparing bits distinguishes different representations of the same number, such as 0 and -0.
    var bits: UInt64

    var value: Double { Double(bitPattern: bits) }

    static func addIncrements(_ left: UInt64, _ right: UInt64) -> UInt64 {
        (Double(bitPattern: left) + Double(bitPattern: right)).bitPattern
    }
    static func subtractIncrements(_ left: UInt64, _ right: UInt64) -> UInt64 {
        (Double(bitPattern: left) - Double(bitPattern: right)).bitPattern
    }
    func precedenceOverConcurrent(_ other: SortedSetScore) -> Bool? { nil }
    func combine(into hash: inout StableHash) { hash.combine(bits) }
}

/// A key's expiry time. Among concurrent values, the latest expiry wins.
struct KeyExpiry: CRDTCellValue {
    /// The expiry time in milliseconds since 1970. `never` is later than any other time.
    var milliseconds: Int64

    static let never = KeyExpiry(milliseconds: .max)

    init(milliseconds: Int64) { self.milliseconds = milliseconds }
    init(_ milliseconds: Int64?) { self.milliseconds = milliseconds ?? .max }

    var time: WallTime? { self == .never ? nil : WallTime(milliseconds: milliseconds) }

    static func addIncrements(_ left: UInt64, _ right: UInt64) -> UInt64 { left }
    static func subtractIncrements(_ left: UInt64, _ right: UInt64) -> UInt64 { left }
    func precedenceOverConcurrent(_ other: KeyExpiry) -> Bool? {
        milliseconds == other.milliseconds ? nil : milliseconds > other.milliseconds
    }
    func combine(into hash: inout StableHash) { hash.combine(UInt64(bitPattern: milliseconds)) }
}

// MARK: - Values visible to clients

extension CRDTCell<ByteString> {
    /// Returns the value that clients see: the winner among concurrent writes, plus the increments that count toward it (see
    /// `sumsContributingToValue`). The increments are ignored if the winner isn't an integer, and start from 0 if there is no
    /// winner. The total saturates at 64 bits.
    func visibleValue(_ replicas: ReplicaIndexTable) -> ByteString? {
        let winner = winningValue(replicas: replicas)
        let sums = sumsContributingToValue(replicas: replicas)
        if sums.isEmpty { return winner?.value }
        var total: Int128 = 0
        if let winner {
            guard let integer = winner.value.integer else { return winner.value }
            total = Int128(integer)
        }
        for sum in sums { total += Int128(Int64(bitPattern: sum.total &- sum.floorTotal)) }
        return ByteString(decimal: Int64(clamping: total))
    }
}

extension CRDTCell<SortedSetScore> {
    /// Returns the score that clients see: the winner among concurrent writes, plus the replicas' increments. The increments are
    /// stored as sums per replica, which are added in the order of the IDs of their first changes.
    func visibleValue(_ replicas: ReplicaIndexTable) -> Double? {
        let winner = winningValue(replicas: replicas)
        var sums = sumsContributingToValue(replicas: replicas)
        if sums.isEmpty { return winner?.value.value }
        sums.sort { replicas.globalDot($0.start) < replicas.globalDot($1.start) }
        var total = winner?.value.value ?? 0
        for sum in sums {
            total += Double(bitPattern: sum.total) - Double(bitPattern: sum.floorTotal)
        }
        // Infinities that cancel each other out give zero, as in Redis's ZUNIONSTORE.
        return total.isNaN ? 0 : total
    }
}
