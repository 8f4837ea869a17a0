// Ensures that the executable that is hashed for the workload's certificate is the one that is executed.
//
// Theory of operation
//
//   The launcher opens the command's file once, early in the launch, and hashes that descriptor. The workload's process executes
//   the descriptor (execveat(2)), so a file that replaces it in the meantime isn't run. A file that is modified in place isn't
//   run either. A path that the workload's process can't open for reading is executed unchecked, and so are the programs of a
//   multi-program workload.
//
//   A write changes the file's metadata (`FileChangeMetadata`). A writer can restore all of it except the ctime, which a new
//   link, a rename or chmod(2) also changes. So if only the ctime differs, the file is hashed again.
//
//   Scripts are different, because the kernel passes a path to the interpreter. A script's certificate contains the script's
//   digest, and the interpreter's path and digest. The metadata of both files is compared just before the path is executed. A
//   race remains between that check and the interpreter's open(2).
//
//   Before Linux 6.14, a process that executes a descriptor is named after the descriptor's number, so pgrep(1) wouldn't find it.
//   On those kernels the program is executed by path, after the same comparison. A program invoked through a symlink is executed
//   by path on all kernels, because a descriptor has only the target's name. If the path now refers to a different file, as
//   during an upgrade, the descriptor is executed instead. For a script or a program in an image, the launch fails instead.

import CLinuxShims
import Glibc
import Identity
import SystemIO

struct PinnedExecutable {
    /// The path that the command's first word resolves to.
    let path: OSString
    /// The open executable, or nil if it is unreadable. An unreadable file is executed by path and has no digest.
    let file: OpenFileWithMetadata?
    let interpreter: Interpreter?

    struct Interpreter {
        let path: String
        let file: OpenFileWithMetadata?
    }

    /// Opens the executable and its interpreter, if any. Doesn't throw: any problem with the file is reported when it is executed.
    static func open(_ path: OSString) -> PinnedExecutable {
        openInterpreter(ofExecutableAt: path, file: OpenFileWithMetadata(path)) {
            OpenFileWithMetadata(OSString($0))
        }
    }

    /// Determines the interpreter of `file`, if it is a script, and opens it with `find`.
    static func openInterpreter(
        ofExecutableAt path: OSString, file: OpenFileWithMetadata?,
        using find: (String) -> OpenFileWithMetadata?
    ) -> PinnedExecutable {
        guard let file else { return PinnedExecutable(path: path, file: nil, interpreter: nil) }
        let head = file.head
        var interpreter: String?
        if let named = ScriptInterpreter.parseShebang(in: head) {
            interpreter = named.path
        } else if !head.starts(with: [0x7F] + Array("ELF".utf8)), !head.contains(0) {
            // A text file without a `#!` line is run by the shell, as with execvp(3).
            interpreter = "/bin/sh"
        }
        return PinnedExecutable(
            path: path, file: file,
            interpreter: interpreter.map { Interpreter(path: $0, file: find($0)) })
    }

    /// Returns the digests of the executable and its interpreter, or nil if the executable is unreadable or too large.
    func digestsForCertificate(cache: String) -> GrantedExecutable? {
        guard let file, let digest = ExecutableDigest.digest(file, cache: cache) else { return nil }
        let script = interpreter.flatMap {
            ScriptInterpreter(
                path: $0.path, digest: $0.file.flatMap { ExecutableDigest.digest($0, cache: cache) })
        }
        return GrantedExecutable(digest: digest, interpreter: script)
    }

    /// Descriptors that the workload's process needs until it executes.
    var descriptors: [Int32] { file.map { [$0.descriptor] } ?? [] }

    /// Whether `path` is a symlink. If so, the process should be named after the link (`sh`), not its target (`dash`).
    private var isLink: Bool {
        var status = stat()
        return lstat(path.cString, &status) == 0 && status.st_mode & S_IFMT == S_IFLNK
    }

    /// Executes the program in this process. Returns only on failure, with errno set.
    ///
    /// - Parameter granted: the digests in the program's certificate.
    func verifyAndExecute(
        arguments: CStringArray, environment: CStringArray, certifiedDigests granted: GrantedExecutable?
    ) {
        guard let file, let here = OpenFileWithMetadata(path) else {
            return executeByPath(arguments, environment)
        }
        let isAtPath = file.isSameUnchangedFile(as: here.descriptor, digest: granted?.digest)
        let isIntact =
            if let interpreter {
                isAtPath
                    && interpreter.file?.pathRefersToUnchangedFile(
                        expectedDigest: granted?.interpreter?.digest) != false
            } else {
                isAtPath
                    || !file.isMovedLater
                        && file.isSameUnchangedFile(as: file.descriptor, digest: granted?.digest)
            }
        guard isIntact else {
            errno = ESTALE
            return
        }
        if isAtPath, interpreter != nil || !KernelRelease.namesExecutedDescriptors || isLink {
            return executeByPath(arguments, environment)
        }
        // If `path` still refers to the same file, execute the descriptor that was just opened in this mount namespace. The
        // kernel ignores the set-user-ID bit on mounts of another namespace.
        let image = isAtPath ? here.descriptor : file.descriptor
        _ = mesh_execute_descriptor(image, arguments.pointers, environment.pointers)
        // Fall back to the path, because a binfmt_misc(5) interpreter may need one.
        guard errno == ENOEXEC || errno == ENOENT else { return }
        if isAtPath { executeByPath(arguments, environment) } else { errno = ESTALE }
    }

    private func executeByPath(_ arguments: CStringArray, _ environment: CStringArray) {
        _ = mesh_execute(path.cString, arguments.pointers, environment.pointers)
    }
}

/// The metadata that changes when a file is replaced or written to.
struct FileChangeMetadata: Hashable {
    let device: UInt
    let inode: UInt
    let size: Int
    /// The mtime and the ctime, each in seconds and nanoseconds.
    let modified: [Int]
    let changed: [Int]

    init(_ status: stat) {
        device = status.st_dev
        inode = status.st_ino
        size = status.st_size
        modified = [status.st_mtim.tv_sec, status.st_mtim.tv_nsec]
        changed = [status.st_ctim.tv_sec, status.st_ctim.tv_nsec]
    }

    init?(of descriptor: Int32) {
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { return nil }
        self.init(status)
    }
}

/// An open file, with a snapshot of its metadata from when it was opened.
struct OpenFileWithMetadata {
    let path: OSString
    let descriptor: Int32
    let stamp: FileChangeMetadata
    /// The first bytes of the file, used to find a script's interpreter.
    let head: [UInt8]
    /// Whether the program will see this file through a different mount tree. The file has the same path there, but may have
    /// different device and inode numbers.
    let isMovedLater: Bool

    /// Opens the file at `path`. Returns nil if it is unreadable or not a regular file.
    init?(_ path: OSString) {
        self.init(path, Glibc.open(path.cString, O_RDONLY | O_CLOEXEC | O_NONBLOCK), isMovedLater: false)
    }

    init?(_ path: OSString, _ descriptor: Int32, isMovedLater: Bool) {
        var status = stat()
        guard descriptor >= 0, fstat(descriptor, &status) == 0, status.st_mode & S_IFMT == S_IFREG else {
            if descriptor >= 0 { close(descriptor) }
            return nil
        }
        self.path = path
        self.descriptor = descriptor
        self.isMovedLater = isMovedLater
        stamp = FileChangeMetadata(status)
        head = OpenFileWithMetadata.readFirstBytes(of: descriptor)
    }

    /// The maximum number of hashing attempts. A file whose ctime changes during every attempt is rejected.
    private static let hashesMaximum = 8

    /// Returns whether the descriptor `other` refers to this file, with unchanged contents.
    ///
    /// - Parameter digest: the digest in the certificate. If nil, the contents are judged by size and mtime.
    func isSameUnchangedFile(as other: Int32, digest: [UInt8]?) -> Bool {
        for _ in 0..<OpenFileWithMetadata.hashesMaximum {
            guard let current = FileChangeMetadata(of: other), hasUnchangedMetadata(current) else {
                return false
            }
            guard current.changed != stamp.changed, let digest else { return true }
            guard ExecutableDigest.hash(other) == digest,
                OpenFileWithMetadata.readFirstBytes(of: other) == head
            else {
                return false
            }
            if FileChangeMetadata(of: other) == current { return true }
        }
        return false
    }

    /// Returns whether `path` still refers to this file, with unchanged contents.
    func pathRefersToUnchangedFile(expectedDigest digest: [UInt8]?) -> Bool {
        var status = stat()
        guard stat(path.cString, &status) == 0, hasUnchangedMetadata(FileChangeMetadata(status)) else {
            return false
        }
        // Avoid opening the file if its ctime is unchanged, because the workload's user may have execute but not read permission.
        if FileChangeMetadata(status).changed == stamp.changed { return true }
        guard let here = OpenFileWithMetadata(path) else { return false }
        defer { close(here.descriptor) }
        return isSameUnchangedFile(as: here.descriptor, digest: digest)
    }

    private func hasUnchangedMetadata(_ other: FileChangeMetadata) -> Bool {
        stamp.size == other.size && stamp.modified == other.modified
            && (isMovedLater || stamp.device == other.device && stamp.inode == other.inode)
    }

    private static func readFirstBytes(of descriptor: Int32) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: 256) { buffer, count in
            count = max(0, pread(descriptor, buffer.baseAddress, 256, 0))
        }
    }
}

enum KernelRelease {
    /// Whether a process that executes a descriptor is named after the file, as it is since Linux 6.14.
    static let namesExecutedDescriptors: Bool = {
        var name = utsname()
        guard uname(&name) == 0 else { return false }
        let release = withUnsafeBytes(of: name.release) {
            String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
        }
        return isAtLeast(release, major: 6, minor: 14)
    }()

    static func isAtLeast(_ release: String, major: Int, minor: Int) -> Bool {
        let numbers = release.split(separator: ".").prefix(2).map { Int($0.prefix { $0.isNumber }) ?? 0 }
        guard numbers.count == 2 else { return false }
        return (numbers[0], numbers[1]) >= (major, minor)
    }
}
