// Computes and caches the SHA-256 digest of the workload's executable, for inclusion in its certificate.

import Glibc
import Identity
import SystemIO

enum ExecutableDigest {
    /// The size of the largest file that is hashed. Hashing larger files would delay their first launch.
    static let bytesMaximum = 64 << 20

    /// The minimum age of a file, in seconds, for its digest to be cached. A newer file could change again without getting a new
    /// timestamp, because the kernel's timestamp clock only ticks every few milliseconds.
    private static let settled = 2

    /// Returns the digest of `file`, or nil if the file is too large or can't be read completely. Uses a cached digest if there is one.
    static func digest(_ file: OpenFileWithMetadata, cache: String) -> [UInt8]? {
        guard file.stamp.size <= bytesMaximum else { return nil }
        let directory = cache + "/digests"
        let stamp = file.stamp
        let kept =
            "\(directory)/\(stamp.device)-\(stamp.inode)-\(stamp.size)-"
            + (stamp.modified + stamp.changed).map(String.init).joined(separator: "-")
        if let digest = FileBytes.read(kept), digest.count == 32 { return digest }
        guard let digest = hash(file.descriptor) else { return nil }
        guard time(nil) - max(stamp.modified[0], stamp.changed[0]) >= settled else { return digest }
        do throws(LaunchFailure) {
            try MeshDirectorySetup.createPrivateDirectory(
                cache, owner: geteuid(), overrideVariable: "MESH_CACHE_DIR")
            try MeshDirectorySetup.createPrivateDirectory(
                directory, owner: geteuid(), overrideVariable: "MESH_CACHE_DIR")
            let draft = "\(directory)/draft-\(getpid())"
            try checked(FileBytes.replace(kept, with: digest, isDurable: false, draft: draft))
        } catch {
            // Errors are ignored, because the next launch can hash the file again.
        }
        return digest
    }

    static func hash(_ file: Int32) -> [UInt8]? {
        var hash = SHA256.Incremental()
        let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: 1 << 18, alignment: 16)
        defer { buffer.deallocate() }
        var offset = 0
        while true {
            // Use pread, because the file offset is shared with other processes that may also read the descriptor.
            let count = pread(file, buffer.baseAddress, buffer.count, offset)
            if count < 0, errno == EINTR { continue }
            guard count >= 0 else { return nil }
            if count == 0 { return hash.finalize() }
            hash.update(UnsafeRawBufferPointer(rebasing: buffer[..<count]))
            offset += count
        }
    }
}
