import Foundation
import HostSupport
import Identity
import Primitives
import Testing

@Suite("The hash of images and executables")
struct FileHashTests {
    @Test("a file's hash equals libsodium's SHA-256", arguments: [0, 1, 55, 56, 64, 262_144, 600_001])
    func matchesLibsodium(count: Int) throws {
        let bytes = (0..<count).map { UInt8($0 % 251) }
        let file = URL.temporaryDirectory.appending(path: "mesh-hash-\(UUID())")
        try Data(bytes).write(to: file)
        defer { try? FileManager.default.removeItem(at: file) }
        let handle = try FileHandle(forReadingFrom: file)
        #expect(FileSHA256Hasher.hexDigest(handle.fileDescriptor) == SHA256.hash(bytes).hex)
        try handle.close()
    }
}
