/// The two FIPS 180-4 hashes that Redis's commands expose: SHA-1 for script names, and SHA-256 for passwords.
enum SHA {
    static func sha1(_ message: [UInt8]) -> [UInt8] {
        digest(message, initialState: [0x6745_2301, 0xEFCD_AB89, 0x98BA_DCFE, 0x1032_5476, 0xC3D2_E1F0]) {
            h, w in
            for t in 16..<80 { w.append(rotateRight(w[t - 3] ^ w[t - 8] ^ w[t - 14] ^ w[t - 16], 31)) }
            var (a, b, c, d, e) = (h[0], h[1], h[2], h[3], h[4])
            for t in 0..<80 {
                let (f, k): (UInt32, UInt32) =
                    switch t {
                    case ..<20: (b & c | ~b & d, 0x5A82_7999)
                    case ..<40: (b ^ c ^ d, 0x6ED9_EBA1)
                    case ..<60: (b & c | b & d | c & d, 0x8F1B_BCDC)
                    default: (b ^ c ^ d, 0xCA62_C1D6)
                    }
                let next = rotateRight(a, 27) &+ f &+ e &+ k &+ w[t]
                e = d
                d = c
                c = rotateRight(b, 2)
                b = a
                a = next
            }
            return [a, b, c, d, e]
        }
    }

    static func sha256(_ message: [UInt8]) -> [UInt8] {
        digest(message, initialState: squareRoots) { h, w in
            for t in 16..<64 {
                let early: UInt32 = rotateRight(w[t - 15], 7) ^ rotateRight(w[t - 15], 18) ^ (w[t - 15] >> 3)
                let late: UInt32 = rotateRight(w[t - 2], 17) ^ rotateRight(w[t - 2], 19) ^ (w[t - 2] >> 10)
                w.append(w[t - 16] &+ early &+ w[t - 7] &+ late)
            }
            var (a, b, c, d, e, f, g, last) = (h[0], h[1], h[2], h[3], h[4], h[5], h[6], h[7])
            for t in 0..<64 {
                let (choice, majority): (UInt32, UInt32) = (e & f ^ ~e & g, a & b ^ a & c ^ b & c)
                let first: UInt32 = last &+ xorOfRotations(e, 6, 11, 25) &+ choice &+ cubeRoots[t] &+ w[t]
                let second: UInt32 = xorOfRotations(a, 2, 13, 22) &+ majority
                (last, g, f, e, d, c, b, a) = (g, f, e, d &+ first, c, b, a, first &+ second)
            }
            return [a, b, c, d, e, f, g, last]
        }
    }

    /// Pads `message` and hashes it block by block. `compress` receives the state and a block's sixteen words, and returns the
    /// values to add to the state.
    private static func digest(
        _ message: [UInt8], initialState initial: [UInt32], compress: ([UInt32], inout [UInt32]) -> [UInt32]
    ) -> [UInt8] {
        var h = initial
        var bytes = message + [0x80]
        while bytes.count % 64 != 56 { bytes.append(0) }
        let bits = UInt64(message.count) * 8
        bytes += stride(from: 56, through: 0, by: -8).map { UInt8(truncatingIfNeeded: bits >> UInt64($0)) }
        for block in stride(from: 0, to: bytes.count, by: 64) {
            var w = (0..<16).map { word in
                (0..<4).reduce(UInt32(0)) { $0 << 8 | UInt32(bytes[block + word * 4 + $1]) }
            }
            h = zip(h, compress(h, &w)).map { $0 &+ $1 }
        }
        return h.flatMap { word in [24, 16, 8, 0].map { UInt8(truncatingIfNeeded: word >> UInt32($0)) } }
    }

    private static func rotateRight(_ word: UInt32, _ count: UInt32) -> UInt32 {
        word >> count | word << (32 - count)
    }

    private static func xorOfRotations(_ word: UInt32, _ a: UInt32, _ b: UInt32, _ c: UInt32) -> UInt32 {
        rotateRight(word, a) ^ rotateRight(word, b) ^ rotateRight(word, c)
    }

    // SHA-256's constants are the first 32 fractional bits of the square roots and cube roots of the first primes.

    private static let primes: [Double] = (2...311).filter { (n: Int) in !(2..<n).contains { n % $0 == 0 } }
        .map { Double($0) }
    private static let squareRoots: [UInt32] = primes.prefix(8).map {
        first32FractionalBits(of: $0.squareRoot())
    }
    private static let cubeRoots: [UInt32] = primes.map { prime in
        var root = prime
        for _ in 0..<40 { root = (root + root + prime / (root * root)) / 3 }
        return first32FractionalBits(of: root)
    }

    private static func first32FractionalBits(of root: Double) -> UInt32 {
        UInt32(truncatingIfNeeded: UInt64(root * 0x1p32))
    }
}
