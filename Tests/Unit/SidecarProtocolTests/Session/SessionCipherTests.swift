import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol

/// Which cipher records have, and how long its keys last.
@Suite("The cipher of a session's records", .enabled(if: NoiseCipher.aesGCM.isAvailable))
struct SessionCipherTests {
    static let unknown = OptionalRecordCiphers(rawValue: 1 << 63 | 2)

    static func ciphers(_ pair: SessionPair) -> [NoiseCipher?] {
        pair.ends.flatMap(\.ciphers)
    }

    @Test("the cipher is AESGCM if both sides support it, and ChaChaPoly otherwise")
    func choice() throws {
        let all: [OptionalRecordCiphers] = [[], .aesGCM, Self.unknown, [.aesGCM, Self.unknown]]
        for caller in all {
            for callee in all {
                let pair = try SessionPair.established(ciphers: (caller, callee))
                let isAES = caller.contains(.aesGCM) && callee.contains(.aesGCM)
                #expect(Self.ciphers(pair) == Array(repeating: isAES ? .aesGCM : .chaChaPoly, count: 4))
                let id = pair.openStream()
                for end in 0...1 {
                    let payload = (0..<70_000).map { UInt8(truncatingIfNeeded: $0 &* 7 + end) }
                    pair.send(payload, on: id, from: end)
                    pair.send([1, 2, 3], on: id, from: end)
                    pair.pump()
                    #expect(pair.ends[1 - end].payload[id.number] == payload + [1, 2, 3])
                }
                #expect(pair.ends.allSatisfy { $0.error == nil })
            }
        }
    }

    @Test(
        "tampering with the offered ciphers fails the handshake",
        arguments: [0, 1])
    func changedProof(receiver: Int) throws {
        let domain = try TestDomain()
        let pair = try SessionPair(
            caller: domain.credential("client", key: 50), callee: domain.credential("web", key: 60),
            ciphers: (.aesGCM, .aesGCM))
        var messages = 0
        pair.tamper = { end, bytes in
            guard end == receiver else { return }
            messages += 1
            // The set of ciphers is the proof's last byte, before the tag. What the callee hears first is the flight.
            guard messages == (receiver == 0 ? 1 : 2) else { return }
            bytes[2 + (Int(bytes[0]) << 8 | Int(bytes[1])) - 17] ^= 1
        }
        pair.pump()
        #expect(pair.ends[receiver].error == .handshake(.authenticationFailed))
        #expect(!pair.ends[receiver].isEstablished)
    }

    @Test("AESGCM keys are derived from the handshake hash, and differ from the original key")
    func boundKeys() throws {
        let key = SecretBytes(copying: [UInt8](repeating: 5, count: 32))
        func sealed(_ state: CipherState) throws -> [UInt8] {
            var state = state
            return try state.encrypt(associatedData: [], plaintext: [1, 2, 3])
        }
        let state = CipherState(key: key)
        let one = try sealed(state.derivedState(forCipher: .aesGCM, handshakeHash: [1]))
        #expect(try one != sealed(state.derivedState(forCipher: .aesGCM, handshakeHash: [2])))
        #expect(try one != sealed(CipherState(key: key, cipher: .aesGCM)))
        #expect(try one == sealed(state.derivedState(forCipher: .aesGCM, handshakeHash: [1])))
    }

    @Test("a set of ciphers that is no number is refused")
    func malformed() throws {
        let credential = try TestDomain().credential("web", key: 60)
        var fields = try CBORFields(
            CBOR(canonical: PeerIdentityProof(credential, versions: 1...1, ciphers: .aesGCM).encoded),
            of: "proof")
        #expect(try PeerIdentityProof(parsing: fields.item.encoded()).ciphers == .aesGCM)
        fields[64] = .text("AESGCM")
        #expect(throws: SessionError.handshakePayload(.unexpected(field: "ciphers"))) {
            try PeerIdentityProof(parsing: fields.item.encoded())
        }
        fields[64] = nil
        #expect(fields.item.encoded() == PeerIdentityProof(credential, versions: 1...1).encoded)
        #expect(try PeerIdentityProof(parsing: fields.item.encoded()).ciphers == [])
    }

    @Test("new keys inside the session are of the same cipher, and no byte is lost", arguments: [0, 1])
    func rekey(beginner: Int) throws {
        let pair = try SessionPair.established(ciphers: (.aesGCM, .aesGCM))
        let id = pair.openStream()
        var sent: [UInt8] = []
        for round in 0..<30 {
            if round == 10 { pair.ends[beginner].session.beginRekey(at: pair.now.monotonic) }
            let payload = [UInt8](repeating: UInt8(round), count: round % 2 == 0 ? 300 : 5_000)
            pair.send(payload, on: id, from: 0)
            sent += payload
            _ = pair.flush(0)
            if round % 3 == 0 { pair.pump() }
        }
        pair.pump()
        #expect(pair.ends[1].payload[id.number] == sent)
        #expect(pair.ends.map(\.handshakes) == [2, 2])
        #expect(Self.ciphers(pair) == Array(repeating: .aesGCM, count: 4))
    }

    @Test("new keys are due at once where a key has met its blocks, and not before")
    func blocks() throws {
        let pair = try SessionPair.established(ciphers: (.aesGCM, .aesGCM))
        let id = pair.openStream()
        pair.pump()
        let met = pair.ends[0].sentBlockCount
        // A record with a header of 7 bytes and 3,001 of payload: 188 blocks, and one for its tag.
        pair.ends[0].session.rekeyBlocksMaximum = met + 189 + 1
        pair.send([UInt8](repeating: 1, count: 3_001), on: id, from: 0)
        #expect(pair.ends[0].sentBlockCount == met + 189)
        #expect(try #require(pair.ends[0].nextDeadline) > pair.now.monotonic)
        pair.ends[0].session.rekeyBlocksMaximum -= 1
        #expect(try #require(pair.ends[0].nextDeadline) <= pair.now.monotonic)
        pair.pump()
        try pair.ends[0].session.handleTimers(at: pair.now)
        pair.pump()
        #expect(pair.ends.map(\.handshakes) == [2, 2])
        #expect(try #require(pair.ends[0].nextDeadline) > pair.now.monotonic)
    }

    @Test(
        "a key of AESGCM that has met all its blocks seals and opens nothing more; ChaChaPoly has no such end"
    )
    func exhausted() throws {
        let key = SecretBytes(copying: [UInt8](repeating: 5, count: 32))
        for cipher in NoiseCipher.allCases {
            var (sender, receiver) = (
                CipherState(key: key, cipher: cipher), CipherState(key: key, cipher: cipher)
            )
            sender.blockCount = Limits.aesBlocksMaximum - 1
            receiver.blockCount = Limits.aesBlocksMaximum - 1
            let last = try sender.encrypt(associatedData: [], plaintext: [1])
            #expect(try receiver.decrypt(associatedData: [], ciphertext: last) == [1])
            if cipher == .aesGCM {
                #expect(throws: NoiseError.nonceExhausted) {
                    try sender.encrypt(associatedData: [], plaintext: [1])
                }
                #expect(throws: NoiseError.nonceExhausted) {
                    try receiver.decrypt(associatedData: [], ciphertext: last)
                }
            } else {
                #expect(throws: Never.self) { try sender.encrypt(associatedData: [], plaintext: [1]) }
            }
        }
    }
}
