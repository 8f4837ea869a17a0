// Restores a volume from a tar archive, which may be untrusted.
//
// Theory of operation
//
//   The archive is unpacked next to the volume, in a private directory, by a process that can't write elsewhere or create device
//   files (`UserNamespaceRunner.runUnpackScript`). The result must be a single directory or file, never a symbolic link. Once the
//   result is synced to disk, it replaces the volume. The volume's previous content is kept under another name.

import Glibc
import HostSupport
import Images
import SystemIO
import Workloads

enum VolumeArchiveRestorer {
    /// The script that unpacks the archive. If the archive has a single top-level entry and doesn't start with `./`, as in mesh's
    /// own archives, that entry becomes the volume, whatever its name. Otherwise the archive's root becomes the volume.
    private static let script = """
        set -e
        umask 022
        trap 'rm -rf -- "$2"' EXIT
        trap 'exit 1' HUP INT TERM
        rm -rf -- "$2" "$3"
        mkdir -- "$2"
        tar --extract --numeric-owner --preserve-permissions --acls --xattrs --xattrs-include='user.*' \
            --xattrs-include=security.capability --xattrs-exclude=user.mesh.volume --force-local --file "$1" --directory "$2"
        name=$(ls -A -- "$2")
        [ -n "$name" ] || { echo "the archive is empty" >&2; exit 1; }
        first=$(tar --list --force-local --file "$1" | head -n 1)
        if [ "$first" = ./ ] || [ "$(ls -Aq -- "$2" | wc -l)" != 1 ]; then
            mv -T -- "$2" "$3"
            exec sync -f "$3"
        fi
        if [ -L "$2/$name" ]; then echo "the archive contains a link instead of a directory" >&2; exit 1; fi
        if ! [ -d "$2/$name" ] && ! [ -f "$2/$name" ]; then echo "no directory found" >&2; exit 1; fi
        mv -T -- "$2/$name" "$3"
        sync -f "$3"
        """

    /// Whether an uncompressed archive lacks its final blocks of zeros. tar accepts a file that ends at or inside a header.
    private static func isTruncated(_ file: String) -> Bool {
        let (block, magic): (Int, [UInt8]) = (512, Array("ustar".utf8))
        guard let status = FileStatus(file), status.isRegular,
            let archive = try? OpenSnapshotFile(file, O_RDONLY),
            (try? archive.read(magic.count, at: 257)) == magic
        else { return false }
        return status.size % block != 0 || status.size < 3 * block
            || (try? archive.read(2 * block, at: status.size - 2 * block))?.contains { $0 != 0 } == true
    }

    static func restore(_ volume: ManagedVolume, from file: String, _ paths: MeshPaths) throws {
        guard FileStatus(file) != nil else {
            throw CommandError("cannot read \(file): \(errorText(errno))", fix: "check the name")
        }
        guard !isTruncated(file) else {
            throw CommandError(
                "cannot restore \(file): the archive is truncated", fix: "copy or create it again")
        }
        try VolumeRecovery.requireNotRunning(volume.qualifiedName, paths)
        try volume.requireNoMounts()
        if volume.linkTarget != nil, !volume.isBindMountLink {
            throw CommandError(
                "\(volume.directory) is a symbolic link, and mesh does not overwrite its target",
                fix: "remove the link first, or unpack \(file) there")
        }
        let home = FilePath.directory(of: volume.directory)
        try PrivateDirectory.createWithParents(home, inStateDirectoryOf: paths)
        let lock = open(home, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        guard lock >= 0, flock(lock, LOCK_EX | LOCK_NB) == 0 else {
            throw CommandError(
                "another volume of \(volume.namespace) is being restored",
                fix: "wait for that restore to finish")
        }
        // Start the temporary names with a dot, which no volume name does.
        let draft = "\(home)/.\(volume.name).coming"
        let whole = "\(home)/.\(volume.name).whole"
        let run = try UserNamespaceRunner.runUnpackScript(
            script, [file, draft, whole], into: home,
            eachSecond: RestoreProgress(into: home).reportProgressIfDue)
        guard run.hasSucceeded else {
            if UserNamespaceRunner.lacksDiskSpace(for: [file], at: home) {
                throw FileWriteErrors.diskFull(volume.qualifiedName)
            }
            throw CommandError(
                "cannot restore \(file): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "specify an archive created by mesh volume backup")
        }
        try volume.restoreContent(from: whole, paths)
    }
}
