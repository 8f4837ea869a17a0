import Primitives
import Testing

@testable import Identity

struct BackupTests {
    private let header = PassphraseStreamCipher.header(salt: [UInt8](repeating: 7, count: 16))

    @Test("pieces open under their passphrase, in their order, and unchanged")
    func pieces() throws {
        let fresh = try #require(
            PassphraseStreamCipher(header: header, passphrase: Array("correct horse".utf8)))
        var writer = fresh
        let pieces: [[UInt8]] = [[1, 2], [3], []]
        let sealed = pieces.map { writer.seal($0) }
        #expect(
            sealed.allSatisfy {
                PassphraseStreamCipher.decodeChunkLength(Array($0.prefix(4))) == $0.count - 4
            })
        let bodies = sealed.map { Array($0.dropFirst(4)) }
        func opened(_ bodies: [[UInt8]], by seal: PassphraseStreamCipher) -> [[UInt8]?] {
            var seal = seal
            return bodies.map { seal.open($0) }
        }
        #expect(opened(bodies, by: fresh) == pieces)
        #expect(opened([bodies[0], bodies[2]], by: fresh) == [[1, 2], nil])
        #expect(opened([bodies[0].map { $0 ^ 1 }], by: fresh) == [nil])
        let other = try #require(
            PassphraseStreamCipher(header: header, passphrase: Array("correct house".utf8)))
        #expect(opened([bodies[0]], by: other) == [nil])
    }

    @Test("a backup piece is limited to a megabyte, and a foreign file header is rejected")
    func limits() {
        #expect(
            PassphraseStreamCipher.decodeChunkLength([0, 0x10, 0, 16]) == PassphraseStreamCipher
                .pieceBytesMaximum + 16)
        #expect(
            PassphraseStreamCipher.decodeChunkLength([0, 0x10, 0, 17]) == nil
                && PassphraseStreamCipher.decodeChunkLength([0, 1]) == nil)
        #expect(!PassphraseStreamCipher.isHeader(header.reversed()))
    }
}
