// Reads and writes the marker, an extended attribute that identifies a volume's directory. If a user inside a container image
// owns the directory, a helper process in the user namespace accesses the directory.

import AgentLogic
import CLinuxShims
import Glibc
import HostSupport
import Placement
import Primitives
import SystemIO

package enum VolumeMarkerAttribute {
    /// The name of a hidden subcommand. `volume-marker PATH` prints whether the directory is empty, and the extended attribute
    /// that identifies the volume. `volume-marker PATH MARKER` writes that attribute.
    package static let subcommand = "volume-marker"

    package static func runReadOrWriteMarkerSubcommand(arguments words: [String]) -> Never {
        guard let path = words.first else { exit(2) }
        if words.count > 1 {
            exit([UInt8](hex: words[1]).map { setMarkerBytes($0, at: path) } == true ? 0 : 1)
        }
        guard let (marker, isEmpty) = readMarkerAndEmptiness(path) else { exit(1) }
        exit(FileBytes.write([isEmpty ? 1 : 0] + marker, to: STDOUT_FILENO) ? 0 : 1)
    }

    /// Inspects the directory's marker, emptiness and mounts. Returns nil if `path` doesn't exist. A single file has no marker,
    /// because editors replace files.
    static func inspectVolumeDirectory(at path: String) throws(CommandError)
        -> VolumeDirectoryVerifier.DirectoryState?
    {
        guard let status = FileStatus(path) else {
            guard errno != ENOENT, errno != ENOTDIR else { return nil }
            throw CommandError(
                "cannot read \(path): \(errorText(errno))", fix: "check its disk and its permissions")
        }
        guard status.isDirectory else {
            return VolumeDirectoryVerifier.DirectoryState(marker: nil, isEmpty: false)
        }
        var found: (marker: [UInt8], isEmpty: Bool)? = readMarkerAndEmptiness(path)
        if found == nil, errno != EACCES {
            throw CommandError("cannot read \(path): \(errorText(errno))", fix: "check its disk")
        }
        if found == nil, let output = try runMarkerSubcommandInUserNamespace(arguments: [path]) {
            found = (Array(output.dropFirst()), output.first == 1)
        }
        // If the directory is still unreadable, as when another user of the host owns it, treat it as non-empty.
        var sighting = VolumeDirectoryVerifier.DirectoryState(
            marker: found.flatMap { try? VolumeIdentityMarker(canonical: $0.marker) },
            isEmpty: found?.isEmpty ?? false)
        // Ignore mounts under `.zfs`, where ZFS temporarily mounts snapshots while they are being accessed.
        sighting.disks = MountTable.mountPoints(within: FilePath.resolvingSymlinks(path)).filter {
            !$0.isEmpty && !$0.contains("/.zfs/")
        }
        return sighting
    }

    /// Returns the directory's marker, or nil if `path` isn't a readable directory or has no valid marker.
    static func readVolumeMarker(at path: String) -> VolumeIdentityMarker? {
        var value: [UInt8]? = readMarkerAndEmptiness(path)?.marker
        if value == nil, errno == EACCES {
            value = (try? runMarkerSubcommandInUserNamespace(arguments: [path])).map { Array($0.dropFirst()) }
        }
        return value.flatMap { try? VolumeIdentityMarker(canonical: $0) }
    }

    /// Writes the marker. Returns false if `path` isn't a directory or the attribute can't be set.
    static func write(_ marker: VolumeIdentityMarker, at path: String) -> Bool {
        guard FileStatus(path)?.isDirectory == true else { return false }
        if setMarkerBytes(marker.encoded(), at: path) { return true }
        return (errno == EACCES || errno == EPERM)
            && (try? runMarkerSubcommandInUserNamespace(arguments: [path, marker.encoded().hex])) != nil
    }

    private static func runMarkerSubcommandInUserNamespace(arguments words: [String]) throws(CommandError)
        -> [UInt8]?
    {
        guard geteuid() != 0 else { return nil }
        let run = try UserNamespaceRunner.runInUserNamespace(
            [try ProgramSearch.requireMeshProgram(), subcommand] + words)
        return run.hasSucceeded ? run.output : nil
    }

    private static func readMarkerAndEmptiness(_ path: String) -> (marker: [UInt8], isEmpty: Bool)? {
        guard let directory = opendir(path) else { return nil }
        defer { closedir(directory) }
        var value = [UInt8](repeating: 0, count: 128)
        let count = mesh_get_attribute(dirfd(directory), VolumeIdentityMarker.attribute, &value, value.count)
        // Read at most three entries. An empty directory has two: `.` and `..`.
        let entries: Int = (0..<3).count { _ in readdir(directory) != nil }
        return (Array(value.prefix(max(0, count))), entries < 3)
    }

    private static func setMarkerBytes(_ value: [UInt8], at path: String) -> Bool {
        // Append `/.` so that a symbolic link is followed.
        mesh_set_attribute(path + "/.", VolumeIdentityMarker.attribute, value, value.count) == 0
            && DurableFileOperations.sync(path + "/.")
    }
}
