import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol

struct HostRestorationTests {
    @Test("only a host's own issuer says that the host was restored, and no changed byte is believed")
    func signature() {
        let own = TrustFixture.signing(1)
        let other = TrustFixture.signing(2)
        let restoration = HostRestoredFromBackupRecord(at: TrustFixture.now, signedBy: own)
        #expect(
            HostRestoredFromBackupRecord(canonical: restoration.encoded, of: own.publicKey) == restoration)
        #expect(HostRestoredFromBackupRecord(canonical: restoration.encoded, of: other.publicKey) == nil)
        for index in restoration.encoded.indices {
            var bytes = restoration.encoded
            bytes[index] ^= 1
            #expect(HostRestoredFromBackupRecord(canonical: bytes, of: own.publicKey) == nil)
            #expect(HostRestoredFromBackupRecord(canonical: Array(bytes[..<index]), of: own.publicKey) == nil)
        }
    }
}
