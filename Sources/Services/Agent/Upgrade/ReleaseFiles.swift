// The files of a release: their digests, and how they are read and written.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Primitives
import SystemIO
import Workloads

package enum ReleaseFile: String, CaseIterable {
    case sidecar = "mesh-sidecar"
    case node = "mesh-node"
    case runner = "mesh-runner"
    case launcher = "mesh-launch"
    case command = "mesh"
    case package = "mesh.deb"

    static let executables = allCases.filter { $0 != .package }
    static let bytesMaximum = 1 << 30

    func path(in directory: String) -> String { directory + "/" + rawValue }

    /// Writes the file under a temporary name, from which `moveIntoPlace` moves it to its final path.
    ///
    /// - Parameter next: returns the content in chunks, and an empty chunk at the end.
    func writeTemporaryFile(in directory: String, digest: String?, _ next: () throws -> [UInt8]) throws {
        let fresh = temporaryPath(in: directory)
        unlink(fresh)
        let file = open(fresh, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o700)
        guard file >= 0 else { throw writeError(in: directory) }
        defer { close(file) }
        var (hash, count) = (FileSHA256Hasher(), 0)
        do {
            while case let piece = try next(), !piece.isEmpty {
                count += piece.count
                guard count <= ReleaseFile.bytesMaximum else {
                    throw CommandError("\(rawValue) exceeds 1 GiB", fix: "specify a mesh release")
                }
                piece.withUnsafeBytes { hash.update($0) }
                guard FileBytes.write(piece, to: file) else { throw writeError(in: directory) }
            }
            guard fchmod(file, 0o755) == 0, fsync(file) == 0 else { throw writeError(in: directory) }
            let found = hash.finalize()
            guard digest ?? found == found else {
                throw CommandError("\(rawValue) changed during the upgrade", fix: "try again")
            }
        } catch {
            unlink(fresh)
            throw error
        }
    }

    func moveIntoPlace(in directory: String) throws(CommandError) {
        guard DurableFileOperations.rename(temporaryPath(in: directory), to: path(in: directory)) else {
            throw writeError(in: directory)
        }
    }

    /// Copies files into `directory`. No file is replaced until all are written, so that a full disk changes nothing.
    static func copy(
        _ sources: [ReleaseFile: String], to directory: String, digests: [ReleaseFile: String] = [:]
    )
        throws
    {
        defer { for file in sources.keys { unlink(file.temporaryPath(in: directory)) } }
        for (file, path) in sources {
            let source = try ReleaseFileHandle(path)
            try file.writeTemporaryFile(in: directory, digest: digests[file], source.chunkReader())
        }
        for file in allCases where sources[file] != nil { try file.moveIntoPlace(in: directory) }
    }

    static func removeAll(in directory: String) {
        for name in FileBytes.entryNames(inDirectory: directory) { unlink(directory + "/" + name) }
    }

    private func temporaryPath(in directory: String) -> String { "\(directory)/.\(rawValue).new" }

    private func writeError(in directory: String) -> CommandError {
        CommandError(
            "cannot write \(path(in: directory)): \(errorText(errno))",
            fix: "check the directory's free space and permissions")
    }
}

/// An open file, whose content stays readable even if its path is replaced.
package final class ReleaseFileHandle {
    private let descriptor: Int32
    private let path: String

    package init(_ path: String) throws(CommandError) {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        var status = stat()
        guard descriptor >= 0, fstat(descriptor, &status) == 0, status.st_mode & S_IFMT == S_IFREG else {
            let reason = descriptor < 0 ? errorText(errno) : "not a regular file"
            if descriptor >= 0 { close(descriptor) }
            throw CommandError("cannot read \(path): \(reason)", fix: "check the path and its permissions")
        }
        self.descriptor = descriptor
        self.path = path
    }

    deinit { close(descriptor) }

    /// Returns a closure that reads the file in chunks from its beginning. An empty chunk marks the end.
    package func chunkReader() -> () throws -> [UInt8] {
        var offset: off_t = 0
        return { [self] in
            let piece = try [UInt8](unsafeUninitializedCapacity: 1 << 18) { buffer, filled in
                let count = pread(descriptor, buffer.baseAddress, buffer.count, offset)
                guard count >= 0 else {
                    throw CommandError("cannot read \(path): \(errorText(errno))", fix: "check the disk")
                }
                filled = count
            }
            offset += off_t(piece.count)
            return piece
        }
    }

    package var digest: String { FileSHA256Hasher.hexDigest(descriptor) }
}

/// Hashes each file once, however many processes run it.
final class FileDigestCache {
    private var known: [[Int]: String] = [:]

    /// Returns a file's SHA-256 in hexadecimal digits, or nil if it can't be read.
    func digest(_ path: String) -> String? {
        var status = stat()
        guard stat(path, &status) == 0 else { return nil }
        let key = [
            Int(truncatingIfNeeded: status.st_dev), Int(truncatingIfNeeded: status.st_ino),
            status.st_mtim.tv_sec, status.st_mtim.tv_nsec,
        ]
        if known[key] == nil { known[key] = (try? ReleaseFileHandle(path))?.digest }
        return known[key]
    }
}

/// The release that `mesh upgrade` was given.
package struct UpgradeSourceFiles {
    package private(set) var files: [ReleaseFile: ReleaseFileHandle] = [:]
    package private(set) var debianPackage: DebianPackage?

    /// - Parameter path: a Debian package, an unpacked archive, or the directory of the executables.
    package init(_ path: String, _ paths: MeshPaths) throws {
        guard FileStatus(path)?.isDirectory != true else {
            try findAndOpenExecutables(under: path, pathForErrors: path)
            return
        }
        files[.package] = try ReleaseFileHandle(path)
        let directory = "\(paths.upgradeDirectory)/unpacked-\(getpid())"
        try KeyFiles.makeDirectory(directory)
        defer { _ = try? removeTree(directory) }
        let unpacked = try? ExternalToolResult.run(["dpkg-deb", "--extract", "--", path, directory])
        guard unpacked?.hasSucceeded == true else {
            throw CommandError(
                "cannot unpack \(path): \(unpacked?.lastFailure ?? "dpkg-deb isn't installed")",
                fix: "specify mesh's Debian package, or the directory of an unpacked archive")
        }
        try findAndOpenExecutables(under: directory, pathForErrors: path)
        debianPackage = try DebianPackage(file: path)
    }

    private mutating func findAndOpenExecutables(under top: String, pathForErrors given: String)
        throws(CommandError)
    {
        let directory = ["", "/bin", "/usr/bin", "/.build/release"].map { top + $0 }.first { directory in
            ReleaseFile.executables.allSatisfy { FileStatus($0.path(in: directory))?.isDirectory == false }
        }
        guard let directory else {
            let names = ReleaseFile.executables.map(\.rawValue).sorted().joined(separator: ", ")
            throw CommandError(
                "\(given) does not contain a mesh release", fix: "specify a directory that contains \(names)")
        }
        for file in ReleaseFile.executables { files[file] = try ReleaseFileHandle(file.path(in: directory)) }
    }

    /// Returns a closure that reads these files in chunks, one file after another. An empty chunk ends each file.
    package func chunkReader(of wanted: [ReleaseFile]) -> () throws -> [UInt8] {
        var readers = wanted.compactMap { files[$0]?.chunkReader() }[...]
        return {
            let piece = try readers.first?() ?? []
            if piece.isEmpty { readers = readers.dropFirst() }
            return piece
        }
    }
}

extension MeshPaths {
    var upgradeDirectory: String { state + "/upgrade" }
    /// The directory that holds the received release files until they are installed.
    var nextReleaseDirectory: String { upgradeDirectory + "/next" }
    var formerReleaseDirectory: String { upgradeDirectory + "/former" }
}

extension ExternalToolResult {
    var lastFailure: String {
        errorOutput.split(separator: "\n").last.map(String.init) ?? "failed with wait status \(status)"
    }
}
