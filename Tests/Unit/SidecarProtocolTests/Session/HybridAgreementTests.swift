import Foundation
import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol

private let tests = URL(filePath: #filePath).deletingLastPathComponent().deletingLastPathComponent()
/// This host's own, or else that of Scripts/test-tools.
private let library =
    MLKEM.system
    ?? MLKEM(
        library: tests.appending(path: "../../../.build/tools/conda/lib/libcrypto.so.3").standardized.path)

@Suite("ML-KEM-768 beside X25519", .enabled(if: library != nil, "needs OpenSSL 3.5 (Scripts/test-tools)"))
struct HybridAgreementTests {
    private func agreement(_ isOn: Bool, from first: UInt8 = 0) -> HybridKeyAgreement {
        var next = first
        return HybridKeyAgreement(
            library: { isOn ? library : nil },
            makeSeed: { count in
                next += 1
                return SecretBytes(copying: Array(repeating: next, count: count))
            })
    }

    private func pair(_ caller: HybridKeyAgreement, _ callee: HybridKeyAgreement) throws -> SessionPair {
        let domain = try TestDomain()
        let pair = try SessionPair(
            caller: domain.credential("client", key: 50), callee: domain.credential("web", key: 60),
            hybrid: (caller, callee))
        pair.pump()
        return pair
    }

    @Test("keys, ciphertexts and secrets are Wycheproof's, and its invalid keys are refused")
    func wycheproof() throws {
        let kem = try #require(library)
        let text = try String(contentsOf: tests.appending(path: "Transcripts/mlkem-768.txt"), encoding: .utf8)
        let lines = text.split(separator: "\n").filter { !$0.hasPrefix("#") }.map { $0.split(separator: " ") }
        #expect(lines.count == 10)
        for words in lines {
            let values: [[UInt8]] = words.dropFirst(2).compactMap { [UInt8](hex: $0) }
            let seed = SecretBytes(copying: values[0])
            switch words[0] {
            case "decapsulate":
                let pair = try #require(MLKEM.KeyPair(kem, seed: seed))
                #expect(SHA256.hash(pair.publicKey) == values[1])
                #expect(pair.decapsulate(values[2])?.withUnsafeBytes { Array($0) } == values[3])
            case "encapsulate":
                let made = try #require(kem.encapsulate(to: values[1], seed: seed))
                #expect(SHA256.hash(made.ciphertext) == values[2])
                #expect(made.secret.withUnsafeBytes { Array($0) } == values[3])
            default: #expect(kem.encapsulate(to: values[0], seed: SecretBytes(count: 32) { _ in }) == nil)
            }
        }
    }

    /// NIST's ACVP-Server, ML-KEM-keyGen-FIPS203, group 2, case 26, as of the final standard: d, z, and the hash of ek.
    @Test("a key is ACVP's")
    func acvp() throws {
        let seed =
            "e34a701c4c87582f42264ee422d3c684d97611f2523efe0c998af05056d693dc"
            + "a85768f3486bd32a01bf9a8f21ea938e648eae4e5448c34c3eb88820b159eedd"
        let kem = try #require(library)
        let bytes = try #require([UInt8](hex: seed))
        let key = try #require(MLKEM.KeyPair(kem, seed: SecretBytes(copying: bytes))).publicKey
        #expect(SHA256.hash(key).hex == "7799c9d8eef172aa78c073514f2f039c240de8c5cb61bca82ba0bc46041ce279")
    }

    @Test(
        "sessions have it where both ends do, also after new keys", arguments: [false, true], [false, true])
    func choice(caller: Bool, callee: Bool) throws {
        let pair = try pair(agreement(caller), agreement(callee, from: 100))
        let id = pair.openStream()
        for beginner in [nil, 0, 1] {
            if let beginner { pair.ends[beginner].session.beginRekey(at: pair.now.monotonic) }
            pair.pump()
            #expect(pair.ends.allSatisfy { $0.session.isHybrid == (caller && callee) })
            for end in 0...1 { pair.send([7], on: id, from: end) }
            pair.pump()
        }
        #expect(pair.ends.allSatisfy { $0.error == nil && $0.handshakes == 3 })
        #expect(pair.ends.allSatisfy { $0.payload[id.number] == [7, 7, 7] })
    }

    @Test("the keys of records depend on its secret, and not on X25519 alone")
    func keys() throws {
        func record(_ first: UInt8) throws -> [UInt8] {
            let pair = try pair(agreement(true, from: first), agreement(true, from: 100))
            var send = try #require(pair.ends[0].session.transport?.send)
            return try send.encrypt(associatedData: [], plaintext: [1, 2, 3])
        }
        // All X25519 keys are the same each time.
        #expect(try record(0) == record(0))
        #expect(try record(0) != record(1))
    }

    @Test("a key or a ciphertext of a wrong length is refused", arguments: [-1, 1])
    func lengths(difference: Int) throws {
        var theirs = PeerIdentityProof(try TestDomain().credential("web", key: 60), versions: 1...1)
        var own = theirs
        let offered = agreement(true).offerEncapsulationKey(in: &own)
        theirs.encapsulation = Array(repeating: 0, count: MLKEM.keyByteCount + difference)
        #expect(throws: SessionError.handshakePayload(.unexpected(field: "ML-KEM key"))) {
            try agreement(true).encapsulateSecret(theirs, in: &own)
        }
        theirs.encapsulation = Array(repeating: 0, count: MLKEM.ciphertextByteCount + difference)
        #expect(throws: SessionError.handshakePayload(.unexpected(field: "ML-KEM ciphertext"))) {
            try HybridKeyAgreement.decapsulateSecret(in: theirs, for: offered)
        }
    }
}
