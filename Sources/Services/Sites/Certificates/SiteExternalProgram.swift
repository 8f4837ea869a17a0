// The external programs that HTTPS sites depend on, and a scratch directory for their files.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

package enum SiteExternalProgram: String {
    case caddy, lego, openssl

    /// The program's path, or nil if it isn't installed. `MESH_CADDY` and `MESH_LEGO` select other builds.
    var path: String? {
        let named = getenv("MESH_" + rawValue.uppercased()).map { String(cString: $0) }
        return ProgramSearch.findExecutable(named ?? rawValue, directory: "/", searchPath: "")
    }

    var notInstalledError: CommandError {
        CommandError("\(rawValue) isn't installed", fix: "as root: apt install \(rawValue)")
    }

    /// Runs openssl with the given arguments, and returns its standard output.
    @discardableResult
    package static func runOpenSSL(arguments words: [String]) throws -> String {
        guard let path = openssl.path else { throw openssl.notInstalledError }
        let run = try ExternalToolResult.run([path] + words)
        guard run.hasSucceeded else {
            throw CommandError(
                "openssl \(words[0]) failed: \(run.errorOutput.split(separator: "\n").first ?? "")",
                fix: "check that OpenSSL 3 is installed and the disk has free space")
        }
        return String(decoding: run.output, as: UTF8.self)
    }

    static func generateP256Key() throws -> String {
        try runOpenSSL(arguments: ["ecparam", "-name", "prime256v1", "-genkey", "-noout"])
    }
}

/// A private temporary directory that is removed when this object is deinitialized.
package final class ScratchDirectory {
    let path: String
    private let paths: MeshPaths

    package init(_ paths: MeshPaths) throws {
        path = "\(ScratchDirectory.parentDirectory(paths))/\(try KeyFiles.randomSerial())"
        self.paths = paths
        try PrivateDirectory.createWithParents(path, inStateDirectoryOf: paths)
    }

    private static func parentDirectory(_ paths: MeshPaths) -> String { paths.sitesDirectory + "/scratch" }

    /// Removes the scratch directories that haven't changed for an hour, which killed processes have left behind.
    static func removeAbandoned(_ paths: MeshPaths) {
        for name in FileBytes.entryNames(inDirectory: parentDirectory(paths)) {
            let path = "\(parentDirectory(paths))/\(name)"
            if FileStatus(path)?.modified ?? 0 < WallTime.currentSeconds() - 3_600 {
                _ = try? removeTree(path)
            }
        }
    }

    /// Writes `text` to the file `name` in this directory, and returns the file's path.
    @discardableResult
    package func write(_ text: String, to name: String) throws -> String {
        let file = "\(path)/\(name)"
        try PrivateDirectory.createWithParents(
            String(file[..<(file.lastIndex(of: "/") ?? file.endIndex)]), inStateDirectoryOf: paths)
        try KeyFiles.writeAtomically(file, Array(text.utf8))
        return file
    }

    func read(_ name: String) throws -> String {
        String(decoding: try FileContent.read("\(path)/\(name)", atMost: 1 << 20), as: UTF8.self)
    }

    deinit { _ = try? removeTree(path) }
}
