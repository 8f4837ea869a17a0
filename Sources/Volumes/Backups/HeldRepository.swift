// `to: host:NAME`, on that host: a repository of restic that it keeps for another host's service. It needs no key, and its
// folder is an ordinary repository.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct HeldRepository {
    private let folder: String
    /// Receives a file until it is whole.
    private let draft: String
    private let paths: MeshPaths

    static func folder(of volume: String, keyID: String, _ paths: MeshPaths) -> String {
        "\(paths.backupsFolder)/\(KeptVolume(volume, in: paths).namespace)/\(keyID)"
    }

    /// Answers requests until the other host hangs up. The home may write, and any host that may run the service may read.
    package static func serve(_ volume: String, keyID: String, over link: HostLink, _ hosts: DomainHosts)
        throws
    {
        let (group, paths) = (try hosts.group(withVolume: volume), hosts.runner.paths)
        guard let settings = group.backups.first, settings.host == ImageHost.ownName(paths),
            link.peer.mayRun(group.workloads)
        else {
            throw Complaint(
                "it keeps no backups of \(volume) for \(link.peer.host)",
                fix: "see the service's backup: and mesh hosts")
        }
        // An outline has no hash of a password.
        let owner = group.members.first { $0.spec.place.data.backup != nil }
        let isUntold = owner?.spec.isOutline == true && settings.keyID.isEmpty
        guard isUntold ? [UInt8](hex: keyID)?.count == 12 : keyID == BackupKey.id(of: settings) else {
            throw Complaint("its backups of \(volume) have another key", fix: "check RESTIC_PASSWORD")
        }
        let folder = folder(of: group.volumes[0], keyID: keyID, paths)
        let repository = HeldRepository(
            folder: folder, draft: "\(folder)/.coming-\(VolumeRecords.key(of: group.volumes))", paths: paths)
        try link.send(.done)
        while let head = try? link.receive(atMost: 2 * RepositoryRequest.headBytesMaximum) {
            guard let request = RepositoryRequest(parsing: head) else { throw HostMessage.unexpected }
            let body = try link.receive(atMost: request.bodyBytes)
            guard [.get, .head].contains(request.method) || link.peer.host == group.home else {
                throw Complaint(
                    "its order has \(group.title) on \(group.home)", fix: "see mesh ps --wide there")
            }
            try link.send(.bytes(try repository.answer(request, body)))
        }
    }

    private func answer(_ request: RepositoryRequest, _ body: [UInt8]) throws -> [UInt8] {
        switch (request.method, request.subject) {
        case (.post, .repository):
            for kind in RepositoryRequest.kinds { try PrivateFolder.make("\(folder)/\(kind)", in: paths) }
            try DiskRoom.sync(folder)
        case (.get, .list(let kind)):
            return response(
                fields: ["Content-Type: application/vnd.x.restic.rest.v2"], body: Array("\(list(kind))".utf8))
        case (.get, .file(let name)), (.head, .file(let name)): return try read("\(folder)/\(name)", request)
        case (.post, .file(let name)): try write(body, to: name)
        case (.delete, .file(let name)) where name.hasPrefix("keys/"):
            try RepositoryDirectory(path: folder).setAside(key: String(name.dropFirst(5)))
        case (.delete, .file(let name)): unlink("\(folder)/\(name)")
        default: return response("405 Method Not Allowed")
        }
        return response()
    }

    private func list(_ kind: String) -> JSON {
        let top = "\(folder)/\(kind)"
        return .list(
            (kind == "data" ? entries(of: top).map { "\(top)/\($0)" } : [top]).flatMap { folder in
                entries(of: folder).map { name -> JSON in
                    .object([
                        "name": .text(name), "size": .number(FileStatus("\(folder)/\(name)")?.size ?? 0),
                    ])
                }
            })
    }

    private func read(_ path: String, _ request: RepositoryRequest) throws -> [UInt8] {
        guard let size = FileStatus(path)?.size else { return response("404 Not Found") }
        guard request.method == .get else { return response(length: size) }
        let file = try CopiedFile(path, O_RDONLY)
        guard let range = request.range else { return response(body: try file.read(size, at: 0)) }
        guard range.lowerBound < size else { return response("416 Range Not Satisfiable") }
        let (first, last) = (range.lowerBound, min(range.upperBound, size - 1))
        return response(
            "206 Partial Content", fields: ["Content-Range: bytes \(first)-\(last)/\(size)"],
            body: try file.read(last - first + 1, at: first))
    }

    private func write(_ body: [UInt8], to name: String) throws {
        let path = "\(folder)/\(name)"
        // Each file but the first is named by its hash, so none can be replaced by another.
        guard name == "config" ? FileStatus(path) == nil : name.hasSuffix(SHA256.hash(body).hex) else {
            throw Complaint("\(name) doesn't fit its repository", fix: "try again")
        }
        // Older backups can't be removed without a lock and a new index.
        if name.hasPrefix("data/") { try DiskRoom.need(body.count, at: folder) }
        let parent = FilePath.folder(of: path)
        try PrivateFolder.make(parent, in: paths)
        try KeyFiles.replace(path, body, draft: draft)
        try DiskRoom.syncOne(Directory.parent(of: parent))
    }

    private func response(
        _ status: String = "200 OK", fields: [String] = [], length: Int? = nil, body: [UInt8] = []
    ) -> [UInt8] {
        let common = ["Connection: close", "Content-Length: \(length ?? body.count)"]
        return HTTPMessageHead.encodeResponse(status, fields: common + fields) + body
    }
}
