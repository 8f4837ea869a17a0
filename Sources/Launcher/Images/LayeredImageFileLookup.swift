// Looks up files in an image before anything is mounted. The workload's changes are layered over the image, and volumes over
// both. Symlinks can't escape the tree.

import CLinuxShims
import Glibc
import SystemIO

struct LayeredImageFileLookup {
    private let lower: Int32
    private let upper: Int32
    private let volumes: [(target: String, root: Int32)]

    /// Opens the roots of the image, its changes and its volumes.
    ///
    /// - Parameters:
    ///   - image: the directory with the image's files.
    ///   - changes: the overlay's upper directory, which may not exist.
    init(image: String, changes: String, volumes: [MountedVolume]) throws(LaunchFailure) {
        lower = try checked(
            Glibc.open(image, Int32(MESH_PLACE_ONLY) | O_DIRECTORY | O_CLOEXEC), "cannot open \(image)")
        upper = Glibc.open(changes, Int32(MESH_PLACE_ONLY) | O_DIRECTORY | O_CLOEXEC)
        // Sort the deepest mount points first, so that a lookup finds the innermost volume.
        self.volumes = volumes.sorted { $0.target.utf8.count > $1.target.utf8.count }.compactMap { volume in
            volume.hostPath.map { (volume.target, Glibc.open($0, Int32(MESH_PLACE_ONLY) | O_CLOEXEC)) }
        }
    }

    func closeRootDescriptors() {
        for root in [lower, upper] + volumes.map(\.root) where root >= 0 { close(root) }
    }

    /// Opens `path` for reading, or returns -1 with errno set. ENOENT means that the file doesn't exist. EACCES means that the
    /// launcher lacks access, although the workload's program may have it.
    func open(_ path: String) -> Int32 {
        let flags = O_RDONLY | O_NONBLOCK
        if let (target, root) = volumes.first(where: {
            PathMaskPlan.isPathWithin(directory: $0.target, path: path) && $0.root >= 0
        }) {
            let rest = path.dropFirst(target.count)
            // If the path is the volume itself, reopen it directly, because the volume may be a single file.
            return rest.isEmpty
                ? Glibc.open("/proc/self/fd/\(root)", flags | O_CLOEXEC)
                : mesh_open_inside(root, String(rest), flags)
        }
        let found = mesh_open_inside(lower, path, flags)
        guard upper >= 0 else { return found }
        let code = errno
        // Also look in the overlay's upper layer (the workload's changes), using the path with its symlinks resolved, because the
        // workload may have changed that file.
        let place = found >= 0 ? LayeredImageFileLookup.relativePath(of: found, below: lower) ?? path : path
        var status = stat()
        let changed = mesh_open_inside(upper, place, Int32(MESH_PLACE_ONLY) | O_NOFOLLOW)
        guard changed >= 0, fstat(changed, &status) == 0 else {
            errno = code
            return found
        }
        close(changed)
        if found >= 0 { close(found) }
        // Overlayfs marks a deleted file with a whiteout: a character device with device number 0.
        if status.st_mode & S_IFMT == S_IFCHR, status.st_rdev == 0 {
            errno = ENOENT
            return -1
        }
        return mesh_open_inside(upper, place, flags)
    }

    private static func relativePath(of descriptor: Int32, below root: Int32) -> String? {
        guard let found = path(of: descriptor), let top = path(of: root), found.hasPrefix(top + "/") else {
            return nil
        }
        return String(found.dropFirst(top.count))
    }

    static func path(of descriptor: Int32) -> String? {
        var buffer = [CChar](repeating: 0, count: Int(PATH_MAX))
        let count = readlink("/proc/self/fd/\(descriptor)", &buffer, buffer.count - 1)
        return count < 0
            ? nil : String(decoding: buffer[..<count].map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
    }

    /// Returns the contents of a small file, or an empty array if it can't be read.
    func readFile(_ path: String) -> [UInt8] {
        let file = open(path)
        guard file >= 0 else { return [] }
        defer { close(file) }
        return FileBytes.read("/proc/self/fd/\(file)") ?? []
    }

    // MARK: Command lookup

    enum CommandSearchResult {
        case found(PinnedExecutable)
        case notExecutable(String)
        case notFound
        /// The result is unknown, because the launcher can't access some of the candidate paths. The program may have access to them.
        case hidden
    }

    /// Searches the image for the command `word`, using the PATH of the image's environment.
    func findCommand(_ word: String, searchPath path: String, workingDirectory directory: String)
        -> CommandSearchResult
    {
        let start = directory.hasSuffix("/") ? directory : directory + "/"
        let candidates =
            word.contains("/")
            ? [word.hasPrefix("/") ? word : start + word]
            : path.split(separator: ":").map { "\($0)/\(word)" }
        var denied: String?
        var isHidden = false
        for candidate in candidates {
            let descriptor = open(candidate)
            guard descriptor >= 0 else {
                if errno == EACCES || errno == ELOOP { isHidden = true }
                continue
            }
            var status = stat()
            if fstat(descriptor, &status) == 0, status.st_mode & S_IFMT == S_IFREG,
                status.st_mode & 0o111 != 0
            {
                return .found(
                    openExecutableWithInterpreter(path: OSString(candidate), descriptor: descriptor))
            }
            close(descriptor)
            denied = denied ?? candidate
        }
        return isHidden ? .hidden : denied.map { .notExecutable($0) } ?? .notFound
    }

    private func openExecutableWithInterpreter(path: OSString, descriptor: Int32) -> PinnedExecutable {
        PinnedExecutable.openInterpreter(
            ofExecutableAt: path, file: OpenFileWithMetadata(path, descriptor, isMovedLater: true)
        ) { interpreter in
            let file = open(interpreter)
            return file < 0 ? nil : OpenFileWithMetadata(OSString(interpreter), file, isMovedLater: true)
        }
    }
}
