// The server side of `to: host:NAME`: a restic repository that this host stores for another host's service. Storing it requires
// no key, and its directory is an ordinary restic repository.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct HostedRepository {
    private let directory: String
    /// The temporary path to which an uploaded file is written until it is complete.
    private let draft: String
    private let paths: MeshPaths

    static func directory(of volume: String, keyID: String, _ paths: MeshPaths) -> String {
        "\(paths.backupsDirectory)/\(ManagedVolume(volume, in: paths).namespace)/\(keyID)"
    }

    /// Serves requests until the other host disconnects. Only the volume's home host may write; any host that may run the service
    /// may read.
    package static func serve(
        _ volume: String, keyID: String, over link: AuthenticatedHostConnection, _ hosts: DomainHosts
    )
        throws
    {
        let group = try hosts.volumeGroup(withVolume: volume)
        let paths = hosts.runner.paths
        guard let settings = group.backups.first, settings.host == ImageServerWorkload.localHostName(paths),
            link.peer.mayRunAll(group.workloads)
        else {
            throw CommandError(
                "no backups of \(volume) are stored for \(link.peer.host)",
                fix: "see the service's backup: and mesh hosts")
        }
        // This host may have only a redacted copy of the service's spec, which lacks the hash of the backup password. In that
        // case, accept any well-formed key id.
        let owner = group.members.first { $0.spec.placement.data.backup != nil }
        let isUntold = owner?.spec.isOutline == true && settings.keyID.isEmpty
        guard isUntold ? [UInt8](hex: keyID)?.count == 12 : keyID == settings.usedKeyID else {
            throw CommandError("the backups of \(volume) use a different key", fix: "check RESTIC_PASSWORD")
        }
        let directory = directory(of: group.volumes[0], keyID: keyID, paths)
        let repository = HostedRepository(
            directory: directory, draft: "\(directory)/.coming-\(VolumeRecord.shortHash(of: group.volumes))",
            paths: paths)
        try link.send(.done)
        while let head = try? link.receive(atMost: 2 * ResticRESTRequest.headBytesMaximum) {
            guard let request = ResticRESTRequest(parsing: head) else { throw HostMessage.unexpected }
            let body = try link.receive(atMost: request.bodyBytes)
            guard [.get, .head].contains(request.method) || link.peer.host == group.home else {
                throw CommandError(
                    "only the host with the data may write backups, "
                        + "and the backup host expects \(group.title) on \(group.home)",
                    fix: "run mesh ps --wide on that host")
            }
            try link.send(.bytes(try repository.handleRequest(request, body)))
        }
    }

    private func handleRequest(_ request: ResticRESTRequest, _ body: [UInt8]) throws -> [UInt8] {
        switch (request.method, request.subject) {
        case (.post, .repository):
            for kind in ResticRESTRequest.kinds {
                try PrivateDirectory.createWithParents("\(directory)/\(kind)", inStateDirectoryOf: paths)
            }
            try DiskSpace.syncFileSystem(directory)
        case (.get, .list(let kind)):
            return httpResponse(
                fields: ["Content-Type: application/vnd.x.restic.rest.v2"],
                body: Array("\(fileListJSON(ofKind: kind))".utf8))
        case (.get, .file(let name)), (.head, .file(let name)):
            return try readResponse(forFile: "\(directory)/\(name)", request)
        case (.post, .file(let name)): try write(body, to: name)
        case (.delete, .file(let name)) where name.hasPrefix("keys/"):
            try RepositoryDirectory(path: directory).moveKeyFileAside(named: String(name.dropFirst(5)))
        case (.delete, .file(let name)): unlink("\(directory)/\(name)")
        default: return httpResponse("405 Method Not Allowed")
        }
        return httpResponse()
    }

    private func fileListJSON(ofKind kind: String) -> JSON {
        let top = "\(directory)/\(kind)"
        return .list(
            (kind == "data" ? FileBytes.entryNames(inDirectory: top).map { "\(top)/\($0)" } : [top]).flatMap {
                directory in
                FileBytes.entryNames(inDirectory: directory).map { name -> JSON in
                    .object([
                        "name": .text(name), "size": .number(FileStatus("\(directory)/\(name)")?.size ?? 0),
                    ])
                }
            })
    }

    private func readResponse(forFile path: String, _ request: ResticRESTRequest) throws -> [UInt8] {
        guard let size = FileStatus(path)?.size else { return httpResponse("404 Not Found") }
        guard request.method == .get else { return httpResponse(length: size) }
        let file = try OpenSnapshotFile(path, O_RDONLY)
        guard let range = request.range else { return httpResponse(body: try file.read(size, at: 0)) }
        guard range.lowerBound < size else { return httpResponse("416 Range Not Satisfiable") }
        let first = range.lowerBound
        let last = min(range.upperBound, size - 1)
        return httpResponse(
            "206 Partial Content", fields: ["Content-Range: bytes \(first)-\(last)/\(size)"],
            body: try file.read(last - first + 1, at: first))
    }

    private func write(_ body: [UInt8], to name: String) throws {
        let path = "\(directory)/\(name)"
        // Never overwrite `config`, and require every other file to be named by its hash, so that a write can't change an
        // existing file.
        guard name == "config" ? FileStatus(path) == nil : name.hasSuffix(SHA256.hash(body).hex) else {
            throw CommandError(
                "the repository rejected \(name): hash mismatch, or the file already exists", fix: "try again"
            )
        }
        // Check free space only for the files in `data/`. Removing older backups must work on a full disk, and requires writing a
        // lock and a new index.
        if name.hasPrefix("data/") { try DiskSpace.requireSpace(body.count, at: directory) }
        let parent = FilePath.directory(of: path)
        try PrivateDirectory.createWithParents(parent, inStateDirectoryOf: paths)
        try KeyFiles.writeAtomically(path, body, temporaryPath: draft)
        try DiskSpace.syncFile(Directory.parent(of: parent))
    }

    private func httpResponse(
        _ status: String = "200 OK", fields: [String] = [], length: Int? = nil, body: [UInt8] = []
    ) -> [UInt8] {
        let common = ["Connection: close", "Content-Length: \(length ?? body.count)"]
        return HTTPMessageHead.encodeResponse(status, fields: common + fields) + body
    }
}
