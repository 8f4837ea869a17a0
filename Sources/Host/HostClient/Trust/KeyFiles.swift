// Reads and writes key files, which are private to their owner and written atomically.
//
// Files that root writes into the domain directory of the system-wide node are owned by that node's user.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package enum KeyFiles {
    /// Creates a directory and its missing parents with mode 0700, and verifies that the directory is private.
    package static func makeDirectory(_ path: String) throws(CommandError) {
        for index in path.indices.dropFirst() where path[index] == "/" {
            mkdir(String(path[..<index]), 0o700)
        }
        let owner = KeyFiles.ownerForNewFile(at: path)
        let isNew = mkdir(path, 0o700) == 0
        if isNew || errno == EEXIST {
            if isNew, owner != geteuid() { chown(path, owner, gid_t.max) }
            if isNew, DurableFileOperations.sync(path) { DurableFileOperations.syncDirectoryEntry(path) }
            if Directory.isPrivate(path, owner: geteuid()) || Directory.isPrivate(path, owner: owner) {
                return
            }
        }
        let code = errno
        throw CommandError(
            "cannot use the directory \(path): \(errorText(code == 0 ? EPERM : code))",
            fix: code == ENOENT || code == EACCES
                ? "create it: mkdir -m 700 -p \(path)"
                : "it must be owned by you and not writable by others")
    }

    /// Creates a new file with mode 0600. An existing file is never replaced.
    package static func create(_ path: String, _ bytes: [UInt8]) throws(CommandError) {
        do { try FileBytes.create(path, with: bytes) { setOwner($0, at: path) } } catch {
            throw commandError(for: error)
        }
    }

    /// Atomically creates or replaces a file, and syncs it to disk.
    package static func writeAtomically(_ path: String, _ bytes: [UInt8], temporaryPath draft: String? = nil)
        throws(CommandError)
    {
        do { try FileBytes.replace(path, with: bytes, draft: draft) { setOwner($0, at: path) } } catch {
            throw commandError(for: error)
        }
    }

    /// Sets a new file's owner on a best-effort basis. Always returns true.
    private static func setOwner(_ file: Int32, at path: String) -> Bool {
        let owner: uid_t = KeyFiles.ownerForNewFile(at: path)
        guard owner != geteuid() else { return true }
        fchown(file, owner, gid_t.max)
        // Preserve the previous file's read permissions, so that the system-wide trust bundle stays readable by all users.
        if let former = FileStatus(path) { fchmod(file, mode_t(former.permissions & 0o644)) }
        return true
    }

    private static func commandError(for error: FileError) -> CommandError {
        let reason: String = errorText(error.code)
        switch error.call {
        case "open":
            return CommandError(
                "cannot create \(error.path): \(reason)",
                fix: error.code == EEXIST
                    ? "choose another path, or move the existing file" : "check the directory"
            )
        case "rename":
            return CommandError("cannot move \(error.path) into place: \(reason)", fix: "check the directory")
        default:
            return CommandError("cannot write \(error.path): \(reason)", fix: "free disk space")
        }
    }

    /// Returns the owner for a new file, normally the current user. A file that root writes below `MeshPaths.systemDomain` gets
    /// the owner of that directory instead.
    private static func ownerForNewFile(at path: String) -> uid_t {
        guard geteuid() == 0, path.hasPrefix(MeshPaths.systemDomain + "/") else { return geteuid() }
        return FileStatus(MeshPaths.systemDomain)?.owner ?? 0
    }

    /// Reads a 32-byte key, and throws if other users can access its file.
    package static func readKey(_ path: String) throws(CommandError) -> SecretBytes {
        var bytes = try FileContent.read(path, atMost: 33)
        defer { SecretMemory.wipe(&bytes) }
        guard bytes.count == 32 else {
            throw CommandError("\(path) is not a 32-byte key", fix: "restore it from a backup")
        }
        guard let status = FileStatus(path), status.permissions & 0o077 == 0 else {
            throw CommandError("\(path) can be read by others", fix: "chmod 600 \(path)")
        }
        return SecretBytes(copying: bytes)
    }

    package static func randomKey() throws(CommandError) -> SecretBytes {
        var bytes = [UInt8](repeating: 0, count: 32)
        guard getentropy(&bytes, bytes.count) == 0 else {
            throw CommandError(
                "cannot get random bytes from the kernel: \(errorText(errno))", fix: "try again")
        }
        defer { SecretMemory.wipe(&bytes) }
        return SecretBytes(copying: bytes)
    }

    package static func randomSerial() throws(CommandError) -> UInt64 {
        try randomKey().withUnsafeBytes { $0.loadUnaligned(as: UInt64.self) >> 1 } + 1
    }

    /// Returns the current time in whole seconds.
    package static func nowInWholeSeconds() -> WallTime { WallTime(seconds: WallTime.current().seconds) }
}

/// The offline directory that holds a domain's root key.
package struct RootKeyDirectory {
    package let path: String

    package init(path: String) {
        self.path = path
    }

    package var rootKeyFile: String { path + "/root.key" }
    /// The path of the root key. In the trust directory of a manager that joined later, the file is `manager.key`.
    package var signingKeyFile: String {
        let later = path + "/manager.key"
        return FileStatus(rootKeyFile) == nil && FileStatus(later) != nil ? later : rootKeyFile
    }
    package var bundleFile: String { path + "/bundle" }
    package var discoveryKeyFile: String { path + "/discovery.key" }

    package func readTrustBundle() throws(CommandError) -> TrustBundle {
        let bytes = try FileContent.read(bundleFile, atMost: Limits.trustBundleBytesMaximum + 1)
        do { return try TrustBundle(canonical: bytes) } catch {
            throw CommandError(
                "\(bundleFile) isn't a trust bundle: \(error)", fix: "restore it from a backup")
        }
    }
}
