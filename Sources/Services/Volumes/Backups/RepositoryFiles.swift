// File access to a restic repository that is either a local directory or stored by another host of the domain.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

protocol RepositoryFiles {
    /// Returns the contents of a repository file, or nil if it doesn't exist.
    ///
    /// - Parameter name: `config` or `keys/NAME`.
    func read(_ name: String) throws -> [UInt8]?
    func keyFileNames() throws -> [String]
    func moveKeyFileAside(named name: String) throws
}

struct RepositoryDirectory: RepositoryFiles {
    let path: String

    func read(_ name: String) throws -> [UInt8]? { try read(name, atMost: 1 << 16) }

    func read(_ name: String, atMost maximum: Int) throws -> [UInt8]? {
        guard FileStatus("\(path)/\(name)") != nil else { return nil }
        return try FileContent.read("\(path)/\(name)", atMost: maximum)
    }

    func keyFileNames() -> [String] { names(in: "keys") }

    /// Returns the names of the complete files in `subdirectory`, which restic names by their hashes.
    func names(in subdirectory: String) -> [String] {
        FileBytes.entryNames(inDirectory: "\(path)/\(subdirectory)").filter {
            ContainerImageName.isDigest("sha256:" + $0)
        }
    }

    func moveKeyFileAside(named name: String) throws { try moveToAsideDirectory("keys/" + name) }

    /// Moves `KIND/…/NAME` to `KIND-aside/NAME`, where restic doesn't look.
    func moveToAsideDirectory(_ name: String) throws {
        let parts = name.split(separator: "/")
        let aside = "\(path)/\(parts[0])-aside"
        mkdir(aside, 0o700)
        // Ignore `ENOENT`, because another host may have just moved the file.
        guard
            DurableFileOperations.rename("\(path)/\(name)", to: "\(aside)/\(parts[parts.count - 1])")
                || errno == ENOENT
        else {
            throw DiskSpace.writeError(aside)
        }
    }

    /// Runs `body` under a lock file in the repository, which serializes the hosts that mount this directory.
    func withLock<Value>(_ body: () throws -> Value) throws -> Value {
        let lock = try OpenSnapshotFile(path + "/.lock", O_RDWR | O_CREAT)
        flock(lock.descriptor, LOCK_EX)
        defer { withExtendedLifetime(lock) { _ = unlink(path + "/.lock") } }
        return try body()
    }
}

/// Accesses a `HostedRepository` on another host through restic's REST protocol.
final class RemoteRepositoryFiles: RepositoryFiles {
    private let host: String
    private let request: HostMessage
    private let paths: MeshPaths
    private var link: AuthenticatedHostConnection?

    init(on host: String, volume: String, keyID: String, _ paths: MeshPaths) {
        self.host = host
        request = .repository(volume: volume, keyID: keyID)
        self.paths = paths
    }

    func read(_ name: String) throws -> [UInt8]? { try sendRequest(.get, name) }

    func keyFileNames() throws -> [String] {
        let names =
            JSON(parsing: try sendRequest(.get, "keys/") ?? [])?.list.compactMap { $0["name"].text } ?? []
        return names.filter { ContainerImageName.isDigest("sha256:" + $0) }
    }

    func moveKeyFileAside(named name: String) throws { _ = try sendRequest(.delete, "keys/" + name) }

    /// Sends a request for the file `name`. Returns the response body, or nil for any status other than 200.
    private func sendRequest(_ method: ResticRESTRequest.Method, _ name: String) throws -> [UInt8]? {
        let response = try CommandError.withHostPrefix(host) {
            let open =
                try link ?? RepositoryRelay.connectToBackupHost(sending: request, to: host, paths: paths)
            link = open
            try open.send(Array("\(method.rawValue) /mesh/\(name) HTTP/1.1".utf8))
            try open.send([UInt8]())
            return try open.receiveBytesResponse(within: AuthenticatedHostConnection.silenceSeconds)
        }
        guard let (lines, body) = HTTPMessageHead.splitAtEmptyLine(response),
            HTTPMessageHead(parsing: lines).status == 200
        else { return nil }
        return Array(body)
    }
}
