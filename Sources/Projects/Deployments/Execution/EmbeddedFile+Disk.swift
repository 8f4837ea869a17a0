// Reads from this host's disk the small files that are embedded in deployment orders.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Planning
import Primitives
import SystemIO
import Workloads

extension EmbeddedFile {
    /// Reads a file that a service mounts. Returns nil if the file isn't a readable regular file within the size limit, belongs
    /// to mesh itself, or resolves to a path outside `confinement`.
    init?(at path: String, confinement: String?, _ paths: MeshPaths) {
        self.init(at: path, as: "") { real in
            ![paths.state, paths.runtime, paths.domain].contains {
                real.isWithin(path: FilePath.resolvingSymlinks($0))
            }
                && confinement.map { real.isWithin(path: FilePath.resolvingSymlinks($0)) } != false
        }
    }

    /// Returns the files of the volume `NAMESPACE/NAME`, or an empty array unless all of them can be embedded in a deployment order.
    static func readEmbeddableFiles(ofVolume title: String, _ paths: MeshPaths) -> [EmbeddedFile] {
        var room: Int = Limits.carriedBytesMaximum
        let name = String(title.drop { $0 != "/" }.dropFirst())
        return readFilesRecursively(at: "\(paths.volumesDirectory)/\(title)", as: name, remainingBytes: &room)
            ?? []
    }

    private static func readFilesRecursively(at path: String, as name: String, remainingBytes room: inout Int)
        -> [EmbeddedFile]?
    {
        guard FileStatus(path)?.isDirectory == true else {
            guard let file = EmbeddedFile(at: path, as: name, if: { _ in true }), file.content.count <= room
            else {
                return nil
            }
            room -= file.content.count
            return [file]
        }
        var found: [EmbeddedFile] = []
        for entry in FileBytes.entryNames(inDirectory: path) {
            guard
                let files = readFilesRecursively(
                    at: "\(path)/\(entry)", as: "\(name)/\(entry)", remainingBytes: &room)
            else {
                return nil
            }
            found += files
        }
        return found.isEmpty ? nil : found
    }

    /// - Parameter isAllowed: validates the real path of the file. The check runs after the file is opened, because a workload
    ///   may change a symbolic link before the read.
    private init?(at path: String, as name: String, if isAllowed: (String) -> Bool) {
        // Open with `O_PATH` first, because opening a device or a pipe for reading could block or have side effects.
        let handle: Int32 = open(path, Int32(MESH_PLACE_ONLY) | O_CLOEXEC)
        guard handle >= 0 else { return nil }
        defer { close(handle) }
        let opened: String = "/proc/self/fd/\(handle)"
        var status = stat()
        guard fstat(handle, &status) == 0, status.st_mode & S_IFMT == S_IFREG,
            status.st_size <= Limits.carriedBytesMaximum, isAllowed(FilePath.resolvingSymlinks(opened)),
            let content = try? FileContent.read(opened, atMost: Limits.carriedBytesMaximum)
        else { return nil }
        self.init(
            name: name, mode: status.st_mode & 0o777, user: status.st_uid, group: status.st_gid,
            content: content)
    }
}
