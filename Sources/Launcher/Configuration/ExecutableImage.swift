// The workload's executable: the file that is hashed is the file that is executed.
//
// Theory of operation
//
//   The launcher opens the command's file once, before anything else. The digest is that of the descriptor, and
//   the workload's process executes the descriptor (execveat(2)), so that whatever is put in the file's place
//   meanwhile isn't run. A file that is written in place meanwhile isn't run either.
//
//   A write gives the file another stamp. A writer can restore all of the stamp but the ctime, which a new link, a
//   rename or a chmod(2) changes as well. So a file with only another ctime is hashed again.
//
//   A script is no such thing: the kernel hands its interpreter a path. Its certificate has the script's digest
//   and says which interpreter runs it, with that one's digest. Both files' stamps are compared right before the
//   path is executed; what is left is the moment between that and the interpreter's open(2).
//
//   A kernel before 6.14 calls a process that executes a descriptor by the descriptor's number, and pgrep(1)
//   wouldn't find it: there a program is executed by its path, after the same comparison. So is one that is
//   called by a link everywhere, since a descriptor knows its file's own name only. Where that path leads to
//   another file by now, as during an upgrade, the descriptor is executed after all.

import CLinuxShims
import Glibc
import Identity
import SystemIO

struct ExecutableImage {
    /// The path that the command's first word resolves to.
    let path: SystemText
    /// Nil where the file can't be read: it is executed by its path, and has no digest.
    let file: OpenFile?
    let interpreter: Interpreter?

    struct Interpreter {
        let path: String
        let file: OpenFile?
    }

    /// Never fails: what is wrong with the file, executing it will say.
    static func open(_ path: SystemText) -> ExecutableImage {
        open(path, OpenFile(path)) { OpenFile(SystemText($0)) }
    }

    /// - Parameter find: opens its interpreter.
    static func open(
        _ path: SystemText, _ file: OpenFile?, find: (String) -> OpenFile?
    ) -> ExecutableImage {
        guard let file else { return ExecutableImage(path: path, file: nil, interpreter: nil) }
        let head = file.head
        var interpreter: String?
        if let named = ScriptInterpreter.named(in: head) {
            interpreter = named.path
        } else if !head.starts(with: [0x7F] + Array("ELF".utf8)), !head.contains(0) {
            // A text file without a `#!` line: execvp(3) has the shell run it.
            interpreter = "/bin/sh"
        }
        return ExecutableImage(
            path: path, file: file,
            interpreter: interpreter.map { Interpreter(path: $0, file: find($0)) })
    }

    /// The executable's digest, and its interpreter's; nil where it can't be read, or is too large.
    func granted(cache: String) -> GrantedExecutable? {
        guard let file, let digest = ExecutableDigest.of(file, cache: cache) else { return nil }
        let script = interpreter.flatMap {
            ScriptInterpreter(
                path: $0.path, digest: $0.file.flatMap { ExecutableDigest.of($0, cache: cache) })
        }
        return GrantedExecutable(digest: digest, interpreter: script)
    }

    /// Descriptors that the workload's process needs until it executes.
    var descriptors: [Int32] { file.map { [$0.descriptor] } ?? [] }

    /// The path's last part is a link, whose name the process is to have: `sh`, and not `dash`.
    private var isLink: Bool {
        var status = stat()
        return lstat(path.terminated, &status) == 0 && status.st_mode & S_IFMT == S_IFLNK
    }

    /// Becomes the program; returns only where that fails, with the reason in errno.
    ///
    /// - Parameter granted: the digests that the program's certificate names.
    func execute(_ arguments: CStrings, _ environment: CStrings, granted: GrantedExecutable?) {
        guard let file, let here = OpenFile(path) else {
            return executePath(arguments, environment)
        }
        let isAtPath = file.matches(here.descriptor, digest: granted?.digest)
        let isIntact =
            if let interpreter {
                isAtPath && interpreter.file?.isAtItsPath(digest: granted?.interpreter?.digest) != false
            } else {
                isAtPath || !file.isMovedLater && file.matches(file.descriptor, digest: granted?.digest)
            }
        guard isIntact else {
            errno = ESTALE
            return
        }
        if isAtPath, interpreter != nil || !KernelRelease.namesExecutedDescriptors || isLink {
            return executePath(arguments, environment)
        }
        // The descriptor of this mount namespace, where it is the same file: through a foreign one the kernel
        // honours no set-user-ID bit.
        let image = isAtPath ? here.descriptor : file.descriptor
        _ = mesh_execute_descriptor(image, arguments.pointers, environment.pointers)
        // The format's interpreter may need a path: binfmt_misc(5).
        guard errno == ENOEXEC || errno == ENOENT else { return }
        if isAtPath { executePath(arguments, environment) } else { errno = ESTALE }
    }

    private func executePath(_ arguments: CStrings, _ environment: CStrings) {
        _ = mesh_execute(path.terminated, arguments.pointers, environment.pointers)
    }
}

/// The metadata that changes when a file is replaced or written to.
struct FileStamp: Hashable {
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

/// An open file, with its stamp from when it was opened.
struct OpenFile {
    let path: SystemText
    let descriptor: Int32
    let stamp: FileStamp
    /// The first bytes, which name a script's interpreter.
    let head: [UInt8]
    /// The program finds the file at its path in another mount tree, with other device and inode numbers.
    let isMovedLater: Bool

    /// Nil where it can't be read, or is no regular file.
    init?(_ path: SystemText) {
        self.init(path, Glibc.open(path.terminated, O_RDONLY | O_CLOEXEC | O_NONBLOCK), isMovedLater: false)
    }

    init?(_ path: SystemText, _ descriptor: Int32, isMovedLater: Bool) {
        var status = stat()
        guard descriptor >= 0, fstat(descriptor, &status) == 0, status.st_mode & S_IFMT == S_IFREG else {
            if descriptor >= 0 { close(descriptor) }
            return nil
        }
        self.path = path
        self.descriptor = descriptor
        self.isMovedLater = isMovedLater
        stamp = FileStamp(status)
        head = OpenFile.head(of: descriptor)
    }

    /// A file whose ctime changes during each of so many hashes is refused.
    private static let hashesMaximum = 8

    /// Whether a descriptor leads to this file, with the content that it had.
    ///
    /// - Parameter digest: nil where no certificate names one; the size and the mtime decide then.
    func matches(_ other: Int32, digest: [UInt8]?) -> Bool {
        for _ in 0..<OpenFile.hashesMaximum {
            guard let current = FileStamp(of: other), looksUnwritten(current) else { return false }
            guard current.changed != stamp.changed, let digest else { return true }
            guard ExecutableDigest.hash(other) == digest, OpenFile.head(of: other) == head else {
                return false
            }
            if FileStamp(of: other) == current { return true }
        }
        return false
    }

    /// Whether its path still leads to this file, with the content that it had.
    func isAtItsPath(digest: [UInt8]?) -> Bool {
        var status = stat()
        guard stat(path.terminated, &status) == 0, looksUnwritten(FileStamp(status)) else { return false }
        // The workload's user may have the right to execute the file, and none to read it.
        if FileStamp(status).changed == stamp.changed { return true }
        guard let here = OpenFile(path) else { return false }
        defer { close(here.descriptor) }
        return matches(here.descriptor, digest: digest)
    }

    private func looksUnwritten(_ other: FileStamp) -> Bool {
        stamp.size == other.size && stamp.modified == other.modified
            && (isMovedLater || stamp.device == other.device && stamp.inode == other.inode)
    }

    private static func head(of descriptor: Int32) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: 256) { buffer, count in
            count = max(0, pread(descriptor, buffer.baseAddress, 256, 0))
        }
    }
}

enum KernelRelease {
    /// Since Linux 6.14 a process that executes a descriptor has the file's name.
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
