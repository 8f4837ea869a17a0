// Turns a snapshot back into volumes, in its subdirectory `tree`. The files are hard links, so this is fast and needs no extra
// space, but the snapshot must not be updated afterwards.

import CLinuxShims
import Glibc
import HostSupport
import Images
import SystemIO

enum SnapshotUnpacker {
    /// The output that the unpacking subprocess prints if it has synced each entry to disk. Without this output, the caller syncs
    /// the whole file system.
    private static let syncedReport: [UInt8] = Array("synced\n".utf8)
    /// The maximum number of entries to sync individually. For more, syncing the whole file system is faster.
    private static let singleSyncsMaximum: Int = 256

    /// Unpacks the snapshot in `directory`, and returns the directory that contains each volume under its name.
    static func unpack(_ directory: String) throws -> String {
        let script = #"rm -rf -- "$3/tree" && mkdir -- "$3/tree" && exec "$1" "$2" unpack "$3""#
        let run = try UserNamespaceRunner.runUnpackScript(
            script, [try ProgramSearch.requireMeshProgram(), SnapshotWorker.subcommand, directory],
            into: directory)
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot unpack the snapshot: \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "check free disk space, and run mesh check to verify this user's subordinate ids")
        }
        if run.output != syncedReport { try DiskSpace.syncFileSystem(directory) }
        return directory + "/tree"
    }

    /// Creates the snapshot's `tree` subdirectory. Runs with the container images' user ids. Every entry is newly created, so
    /// that no path passes through a symbolic link.
    static func createVolumeTree(inSnapshot directory: String) throws {
        let index = try SnapshotStore.readIndex(at: directory + "/index")
        let top = Array((directory + "/tree").utf8)
        var paths: [[UInt8]] = []
        for entry in index.entries {
            paths.append((entry.parent.map { paths[$0] } ?? top) + [UInt8(ascii: "/")] + entry.name)
            guard let node = index.nodes[entry.node], let whole = paths.last else { continue }
            try withShortPath(whole, entry) { path in
                let result: Int32 =
                    switch node.type {
                    case S_IFDIR: mkdir(path, 0o700)
                    case S_IFLNK: symlink(node.content.nulTerminated, path)
                    case S_IFIFO: mkfifo(path, 0o600)
                    default: link(SnapshotStore.contentFilePath(ofNode: entry.node, in: directory), path)
                    }
                try throwIfFailed(result, entry)
            }
        }
        for (entry, path) in zip(index.entries, paths).reversed() {
            guard let node = index.nodes[entry.node] else { continue }
            try withShortPath(path, entry) { try restoreFileMetadata(at: $0, from: node, entry: entry) }
        }
        // Sync each entry, so that owners and modes are durable too. Symbolic links and pipes can't be opened for syncing. If the
        // tree has any, or has too many entries, the parent process syncs the whole file system instead.
        if paths.count <= singleSyncsMaximum,
            index.nodes.values.allSatisfy({ $0.isFile || $0.type == S_IFDIR }),
            paths.allSatisfy(fsyncPath)
        {
            _ = FileBytes.write(syncedReport, to: STDOUT_FILENO)
        }
    }

    /// Calls `body` with a path that the kernel accepts. A journal can give a synchronous copy paths beyond PATH_MAX.
    private static func withShortPath(
        _ path: [UInt8], _ entry: SnapshotIndex.DirectoryEntry, _ body: ([CChar]) throws -> Void
    ) throws {
        var (rest, directory): (ArraySlice<UInt8>, Int32) = (path[...], AT_FDCWD)
        defer { if directory >= 0 { close(directory) } }
        while rest.count > 4_000, let slash = rest.prefix(4_000).lastIndex(of: UInt8(ascii: "/")) {
            let next: Int32 = openat(
                directory, Array(rest[..<slash]).nulTerminated, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
            try throwIfFailed(next, entry)
            if directory >= 0 { close(directory) }
            (rest, directory) = (rest[(slash + 1)...], next)
        }
        try body(((directory >= 0 ? Array("/proc/self/fd/\(directory)/".utf8) : []) + rest).nulTerminated)
    }

    private static func fsyncPath(_ path: [UInt8]) -> Bool {
        let file: Int32 = open(path.nulTerminated, O_RDONLY | O_NOFOLLOW)
        guard file >= 0 else { return false }
        defer { close(file) }
        return fsync(file) == 0
    }

    private static func restoreFileMetadata(
        at path: [CChar], from node: SnapshotIndex.SnapshotInode, entry: SnapshotIndex.DirectoryEntry
    )
        throws
    {
        try throwIfFailed(lchown(path, node.user, node.group), entry)
        if node.type != S_IFLNK { try throwIfFailed(chmod(path, node.mode & 0o7777), entry) }
        for attribute in node.attributes {
            let result = mesh_set_attribute(
                path, attribute.name.nulTerminated, attribute.value, attribute.value.count)
            // Ignore file systems that don't support extended attributes, as tar does.
            if result < 0, errno != ENOTSUP { try throwIfFailed(result, entry) }
        }
        let (seconds, rest) = Int(truncatingIfNeeded: node.modified).quotientAndRemainder(
            dividingBy: 1_000_000_000)
        let time =
            rest < 0
            ? timespec(tv_sec: seconds - 1, tv_nsec: rest + 1_000_000_000)
            : timespec(tv_sec: seconds, tv_nsec: rest)
        try throwIfFailed(utimensat(AT_FDCWD, path, [time, time], AT_SYMLINK_NOFOLLOW), entry)
    }

    private static func throwIfFailed(_ result: Int32, _ entry: SnapshotIndex.DirectoryEntry) throws {
        guard result < 0 else { return }
        let reason = errorText(errno)
        throw CommandError("\(String(decoding: entry.name, as: UTF8.self)): \(reason)", fix: "")
    }
}
