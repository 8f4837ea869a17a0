// HyperLogLog, an estimator of the number of distinct elements, in Redis's string format.
//
// Theory of operation
//
//   There are 16,384 registers of 6 bits. The lower 14 bits of an element's hash (MurmurHash64A) select a register, which stores
//   the greatest number of trailing zeros seen in the other 50 bits, plus one. The estimate is Ertl's improved raw estimator
//   (arXiv:1702.01284, algorithm 6), computed from the histogram of register values.
//
//   The string starts with `HYLL`, an encoding byte, three zero bytes, and Redis's cached count (eight bytes, little-endian,
//   valid if its highest bit is 0). The registers follow. The dense encoding (0) has 6 bits for each, starting at the low bits.
//   The sparse encoding (1) has runs: 00xxxxxx is x + 1 zeros, 01xxxxxx yyyyyyyy is xy + 1 zeros, and 1vvvvvxx is x + 1 times the
//   value v + 1. Runs are split and joined as in Redis, so that GET returns the same bytes: a run is split where a register
//   changes, and neighbours are joined starting at the previous run.
//
//   Any client can SET such a string, so its contents are untrusted.

struct HyperLogLog {
    static let registers = 16_384
    private static let headerBytes = 16
    private static let denseBytes = headerBytes + registers * 6 / 8
    /// The number of hash bits that remain after the register index.
    private static let rankBits = 50

    private(set) var bytes: [UInt8]

    struct CorruptEncoding: Error {}

    /// Creates an empty HyperLogLog: the sparse encoding with a single run of zeros.
    init() { bytes = Array("HYLL".utf8) + [1] + [UInt8](repeating: 0, count: 11) + [0x7F, 0xFF] }

    /// Wraps an existing string. Returns nil if it isn't a HyperLogLog.
    init?(_ string: ByteString) {
        bytes = string.bytes
        guard bytes.count >= HyperLogLog.headerBytes, bytes.starts(with: Array("HYLL".utf8)), bytes[4] <= 1,
            bytes[4] == 1 || bytes.count == HyperLogLog.denseBytes
        else { return nil }
    }

    var isDense: Bool { bytes[4] == 0 }

    /// The cached count in the header, if it is valid.
    var cachedCount: UInt64? {
        guard bytes[15] & 0x80 == 0 else { return nil }
        return (8..<16).reversed().reduce(0) { $0 << 8 | UInt64(bytes[$1]) }
    }

    mutating func invalidateCachedCount() { bytes[15] |= 0x80 }

    // MARK: Adding

    /// Adds an element, and returns whether a register changed.
    mutating func add(_ element: ByteString, sparseMaximum: Int) throws(CorruptEncoding) -> Bool {
        let hash = element.withUnsafeBytes(HyperLogLog.murmurHash64A)
        let rest = hash >> 14 | 1 << UInt64(HyperLogLog.rankBits)
        let rank = UInt8(rest.trailingZeroBitCount + 1)
        return try raiseRegister(Int(hash & 0x3FFF), to: rank, sparseMaximum: sparseMaximum)
    }

    /// Raises a register to at least `value` (1 ... 63), and returns whether the register changed.
    mutating func raiseRegister(_ register: Int, to value: UInt8, sparseMaximum: Int) throws(CorruptEncoding)
        -> Bool
    {
        if !isDense {
            if let isChanged = try raiseSparseRegister(register, to: value, sparseMaximum: sparseMaximum) {
                return isChanged
            }
            try convertToDense()
        }
        guard HyperLogLog.readDenseRegister(register, in: bytes) < value else { return false }
        HyperLogLog.setDenseRegister(register, to: value, in: &bytes)
        return true
    }

    private static func readDenseRegister(_ number: Int, in bytes: [UInt8]) -> UInt8 {
        let position = headerBytes + number * 6 / 8
        let shift = UInt16(number * 6 & 7)
        let high = position + 1 < bytes.count ? UInt16(bytes[position + 1]) << 8 : 0
        return UInt8((UInt16(bytes[position]) | high) >> shift & 63)
    }

    private static func setDenseRegister(_ number: Int, to value: UInt8, in bytes: inout [UInt8]) {
        let position = headerBytes + number * 6 / 8
        let shift = UInt16(number * 6 & 7)
        let mask = UInt16(63) << shift
        let bits = UInt16(value) << shift
        bytes[position] = bytes[position] & ~UInt8(mask & 0xFF) | UInt8(bits & 0xFF)
        guard mask >> 8 != 0, position + 1 < bytes.count else { return }
        bytes[position + 1] = bytes[position + 1] & ~UInt8(mask >> 8) | UInt8(bits >> 8)
    }

    // MARK: Sparse encoding

    private struct SparseRun {
        /// The value of each register in the run, which may be zero.
        var value: UInt8
        var count: Int
        /// The size of the run's encoding, in bytes.
        var width = 1

        static let countMaximum = 4
        static let valueMaximum = 32

        init(value: UInt8, count: Int) {
            self.value = value
            self.count = count
        }

        /// Decodes the run at `position`. If a two-byte run is truncated, the missing byte reads as 0, like the terminator of
        /// Redis's strings.
        init(_ bytes: [UInt8], at position: Int) {
            let byte = bytes[position]
            if byte & 0x80 != 0 {
                self.init(value: byte >> 2 & 31 + 1, count: Int(byte & 3) + 1)
            } else if byte & 0x40 == 0 {
                self.init(value: 0, count: Int(byte) + 1)
            } else {
                let low = position + 1 < bytes.count ? Int(bytes[position + 1]) : 0
                self.init(value: 0, count: (Int(byte & 63) << 8 | low) + 1)
                width = 2
            }
        }

        var bytes: [UInt8] {
            if count == 0 { return [] }
            if value > 0 { return [0x80 | (value - 1) << 2 | UInt8(count - 1)] }
            if count <= 64 { return [UInt8(count - 1)] }
            return [0x40 | UInt8((count - 1) >> 8), UInt8((count - 1) & 0xFF)]
        }
    }

    /// Raises a register in the sparse encoding, and returns whether it changed. Returns nil if the dense encoding is needed.
    private mutating func raiseSparseRegister(
        _ register: Int, to value: UInt8, sparseMaximum maximum: Int
    ) throws(CorruptEncoding) -> Bool? {
        if value > SparseRun.valueMaximum { return nil }
        var position = HyperLogLog.headerBytes
        var first = 0
        var before: Int?
        while position < bytes.count {
            let run = SparseRun(bytes, at: position)
            if register < first + run.count {
                if run.value >= value { return false }
                let after = first + run.count - 1 - register
                var spelled = SparseRun(value: run.value, count: register - first).bytes
                spelled +=
                    SparseRun(value: value, count: 1).bytes + SparseRun(value: run.value, count: after).bytes
                let growth = spelled.count - run.width
                if growth > 0, bytes.count + growth > maximum { return nil }
                // If the string ends in the middle of this run's encoding, keep it truncated: write the replacement runs, and
                // then drop their last byte.
                let isCut = position + run.width > bytes.count
                bytes.replaceSubrange(position..<min(position + run.width, bytes.count), with: spelled)
                if isCut { bytes.removeLast() }
                mergeAdjacentRuns(from: before ?? HyperLogLog.headerBytes)
                return true
            }
            before = position
            position += run.width
            first += run.count
        }
        throw CorruptEncoding()
    }

    /// Merges adjacent runs of equal value that fit in one run, examining at most five positions.
    private mutating func mergeAdjacentRuns(from start: Int) {
        var position = start
        for _ in 0..<5 where position < bytes.count {
            let run = SparseRun(bytes, at: position)
            if run.value > 0, position + 1 < bytes.count {
                let next = SparseRun(bytes, at: position + 1)
                if next.value == run.value, run.count + next.count <= SparseRun.countMaximum {
                    bytes.remove(at: position)
                    bytes[position] = SparseRun(value: run.value, count: run.count + next.count).bytes[0]
                    continue
                }
            }
            position += run.width
        }
    }

    mutating func convertToDense() throws(CorruptEncoding) {
        if isDense { return }
        var values = [UInt8](repeating: 0, count: HyperLogLog.registers)
        try mergeRegisters(into: &values)
        bytes = Array(bytes[..<HyperLogLog.headerBytes])
        bytes[4] = 0
        bytes += [UInt8](repeating: 0, count: HyperLogLog.denseBytes - HyperLogLog.headerBytes)
        for (number, value) in values.enumerated() where value > 0 {
            HyperLogLog.setDenseRegister(number, to: value, in: &bytes)
        }
    }

    // MARK: Reading

    /// Merges the registers into `values`, which has 16,384 elements, by taking the maximum of each.
    func mergeRegisters(into values: inout [UInt8]) throws(CorruptEncoding) {
        if isDense {
            for number in values.indices {
                values[number] = max(values[number], HyperLogLog.readDenseRegister(number, in: bytes))
            }
            return
        }
        var number = 0
        for run in sparseRuns() {
            guard number + run.count <= values.count else { throw CorruptEncoding() }
            if run.value > 0 {
                for one in number..<number + run.count { values[one] = max(values[one], run.value) }
            }
            number += run.count
        }
        guard number == values.count else { throw CorruptEncoding() }
    }

    private func sparseRuns() -> [SparseRun] {
        var runs: [SparseRun] = []
        var position = HyperLogLog.headerBytes
        while position < bytes.count {
            let run = SparseRun(bytes, at: position)
            runs.append(run)
            position += run.width
        }
        return runs
    }

    /// Returns the runs of the sparse encoding in the text format of PFDEBUG DECODE.
    func sparseRunsDescription() -> String {
        sparseRuns().map { run in
            run.value > 0 ? "v:\(run.value),\(run.count)" : "\(run.width == 1 ? "z" : "Z"):\(run.count)"
        }.joined(separator: " ")
    }

    // MARK: Estimation

    static func estimateCardinality(registers values: [UInt8]) -> UInt64 {
        var counts = [Double](repeating: 0, count: 64)
        for value in values { counts[Int(value & 63)] += 1 }
        let m = Double(registers)
        var z = m * tauCorrection(1 - counts[rankBits + 1] / m)
        for rank in stride(from: rankBits, through: 1, by: -1) { z = (z + counts[rank]) * 0.5 }
        z += m * sigmaCorrection(counts[0] / m)
        // The estimator's constant, 1 / (2 ln 2).
        let alpha = 0.721347520444481703680
        return UInt64(exactly: (alpha * m * m / z).rounded(.toNearestOrAwayFromZero)) ?? 0
    }

    private static func sigmaCorrection(_ start: Double) -> Double {
        if start == 1 { return .infinity }
        var x = start
        var y = 1.0
        var z = start
        while true {
            x *= x
            let before = z
            z += x * y
            y += y
            if z == before { return z }
        }
    }

    private static func tauCorrection(_ start: Double) -> Double {
        if start == 0 || start == 1 { return 0 }
        var x = start
        var y = 1.0
        var z = 1 - start
        while true {
            x = x.squareRoot()
            let before = z
            y *= 0.5
            z -= (1 - x) * (1 - x) * y
            if z == before { return z / 3 }
        }
    }

    // MARK: Hashing

    /// Computes MurmurHash64A (Appleby) with Redis's seed.
    static func murmurHash64A(_ bytes: UnsafeRawBufferPointer) -> UInt64 {
        let multiplier: UInt64 = 0xC6A4_A793_5BD1_E995
        var hash = 0xADC8_3B19 ^ (UInt64(bytes.count) &* multiplier)
        var position = 0
        while position + 8 <= bytes.count {
            var word = (0..<8).reversed().reduce(UInt64(0)) { $0 << 8 | UInt64(bytes[position + $1]) }
            word = word &* multiplier
            word ^= word >> 47
            hash = (hash ^ word &* multiplier) &* multiplier
            position += 8
        }
        if position < bytes.count {
            let tail = bytes[position...].reversed().reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
            hash = (hash ^ tail) &* multiplier
        }
        hash = (hash ^ hash >> 47) &* multiplier
        return hash ^ hash >> 47
    }
}
