/// SipHash-1-3 with a 128-bit key. An attacker who doesn't know the key can't choose inputs that collide.
struct SeededHash: Sendable {
    let k0: UInt64
    let k1: UInt64

    @inline(__always)
    func callAsFunction(_ key: ByteString) -> UInt32 {
        key.withUnsafeBytes { bytes in
            let hash = hash(bytes)
            return UInt32(truncatingIfNeeded: hash ^ hash >> 32)
        }
    }

    func hash(_ bytes: UnsafeRawBufferPointer) -> UInt64 {
        var state = SipHashState(k0: k0, k1: k1)
        var index = 0
        while index &+ 8 <= bytes.count {
            state.absorb(bytes.loadUnaligned(fromByteOffset: index, as: UInt64.self).littleEndian)
            index &+= 8
        }
        var last = UInt64(truncatingIfNeeded: bytes.count) << 56
        var shift: UInt64 = 0
        while index < bytes.count {
            last |= UInt64(bytes[index]) << shift
            shift &+= 8
            index &+= 1
        }
        state.absorb(last)
        return state.finish()
    }

    private struct SipHashState {
        var v0, v1, v2, v3: UInt64

        @inline(__always)
        init(k0: UInt64, k1: UInt64) {
            v0 = k0 ^ 0x736f_6d65_7073_6575
            v1 = k1 ^ 0x646f_7261_6e64_6f6d
            v2 = k0 ^ 0x6c79_6765_6e65_7261
            v3 = k1 ^ 0x7465_6462_7974_6573
        }

        @inline(__always)
        mutating func absorb(_ word: UInt64) {
            v3 ^= word
            performSipRound()
            v0 ^= word
        }

        @inline(__always)
        mutating func finish() -> UInt64 {
            v2 ^= 0xff
            performSipRound()
            performSipRound()
            performSipRound()
            return v0 ^ v1 ^ v2 ^ v3
        }

        @inline(__always)
        private mutating func performSipRound() {
            v0 = v0 &+ v1
            v1 = (v1 &<< 13 | v1 &>> 51) ^ v0
            v0 = v0 &<< 32 | v0 &>> 32
            v2 = v2 &+ v3
            v3 = (v3 &<< 16 | v3 &>> 48) ^ v2
            v0 = v0 &+ v3
            v3 = (v3 &<< 21 | v3 &>> 43) ^ v0
            v2 = v2 &+ v1
            v1 = (v1 &<< 17 | v1 &>> 47) ^ v2
            v2 = v2 &<< 32 | v2 &>> 32
        }
    }
}

/// A SplitMix64 generator. The same seed gives the same numbers, which makes commands that use randomness deterministic.
package struct CommandRandomGenerator: Sendable {
    var state: UInt64

    package init(seed: UInt64) { state = seed }

    mutating func next() -> UInt64 {
        state &+= 0x9E37_79B9_7F4A_7C15
        var word = (state ^ state >> 30) &* 0xBF58_476D_1CE4_E5B9
        word = (word ^ word >> 27) &* 0x94D0_49BB_1331_11EB
        return word ^ word >> 31
    }

    /// Returns a random integer in 0 ..< limit. `limit` must be positive.
    mutating func nextInt(below limit: Int) -> Int {
        Int(truncatingIfNeeded: next().multipliedFullWidth(by: UInt64(limit)).high)
    }
}
