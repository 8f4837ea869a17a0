// Fills a new mesh's cache of digests. Otherwise the launcher would hash the same large programs again on each of a thousand hosts.

import Foundation
import Glibc
import Synchronization

enum KnownDigests {
    /// The SHA-256 of each program, by the path of its original.
    private static let digests = Mutex<[String: Data]>([:])

    /// Adds the entries that the launcher would write for the runner and for Python.
    static func write(for mesh: Mesh) throws {
        let directory = mesh.cache + "/digests"
        for path in [mesh.cache, directory] {
            mkdir(path, 0o700)
            chown(path, mesh.person.uid, mesh.person.gid)
        }
        let originals: [String: String] = [
            mesh.bin + "/mesh-runner": try Executables.directory.get() + "/mesh-runner",
            "/usr/bin/python3": "/usr/bin/python3",
        ]
        for (path, original) in originals {
            var status = stat()
            guard stat(path, &status) == 0 else { continue }
            let times: [Int] = [status.st_mtim, status.st_ctim].flatMap { [$0.tv_sec, $0.tv_nsec] }
            let stamp: [String] = ["\(status.st_dev)", "\(status.st_ino)", "\(status.st_size)"]
            let entry = directory + "/" + (stamp + times.map(String.init)).joined(separator: "-")
            try digest(of: original).write(to: URL(filePath: entry))
            chown(entry, mesh.person.uid, mesh.person.gid)
        }
    }

    private static func digest(of path: String) throws -> Data {
        try digests.withLock { digests in
            if let known = digests[path] { return known }
            let output = try Scratch.directory("digests") + "/\(digests.count)"
            let script = #"sha256sum "$1" | head -c 64 | tr a-f A-F | basenc --decode --base16 >"$2""#
            let process = try Scratch.start(script, [path, output])
            while process.ended == nil { usleep(5_000) }
            let digest = try Data(contentsOf: URL(filePath: output))
            guard digest.count == 32 else { throw HarnessError("sha256sum can't read \(path)") }
            digests[path] = digest
            return digest
        }
    }
}
