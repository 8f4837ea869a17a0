// Runs programs in a user namespace in which they can read and write the files of all user IDs that container workloads use.

import Glibc

package enum UserNamespaceRunner {
    package static func runInUserNamespace(
        _ words: [String], through pipe: ExternalToolResult.Pipe? = nil, hasStalled: (() -> Bool)? = nil
    )
        throws(CommandError) -> ExternalToolResult
    {
        guard let launcher = ProgramSearch.findMeshProgram("mesh-launch") else {
            throw CommandError(
                "mesh-launch was not found next to mesh or in PATH",
                fix: "install all mesh executables in the same directory")
        }
        return try ExternalToolResult.run(
            [launcher, "--inside-ids"] + words, through: pipe, hasStalled: hasStalled)
    }

    /// Removes directory trees whose files may belong to subordinate user IDs. A program that `mesh-launch` starts can use those
    /// IDs. rm(1) is used because the launcher of every release can run it, and it doesn't follow symlinks.
    package static func removeTrees(_ paths: [String], staysOnFileSystem: Bool = false) throws(CommandError)
        -> ExternalToolResult
    {
        try runInUserNamespace(
            ["rm", "-rf"] + (staysOnFileSystem ? ["--one-file-system"] : []) + ["--"] + paths)
    }

    /// Runs a shell script that unpacks an untrusted image or volume archive. Whatever the archive contains, only `directory` can
    /// be written.
    ///
    /// - Parameters:
    ///   - directory: one of mesh's own directories, which no other user may enter (`PrivateDirectory`).
    ///   - words: the script's arguments, starting at `$1`.
    package static func runUnpackScript(
        _ script: String, _ words: [String], into directory: String, makesDevices: Bool = false,
        through pipe: ExternalToolResult.Pipe? = nil, eachSecond: (() -> Void)? = nil
    ) throws(CommandError) -> ExternalToolResult {
        try runInUserNamespace(
            (makesDevices ? [] : ["--no-devices"]) + ["--only", directory, "sh", "-c", script, "sh"] + words,
            through: pipe,
            hasStalled: eachSecond.map { tick in
                {
                    tick()
                    return false
                }
            })
    }

    /// Returns whether the files of these tar archives need more space than is free. A full disk can't be detected after a failed
    /// unpacking, because the tools remove their partial output.
    package static func lacksDiskSpace(for archives: [String], at directory: String) -> Bool {
        var disk = statvfs()
        guard statvfs(directory, &disk) == 0 else { return false }
        let free = Int(disk.f_bavail) * Int(disk.f_frsize)
        let script = """
            limit=$1; shift
            for file; do tar --extract --to-stdout --force-local --file "$file"; done | head -c "$limit" | wc -c
            for file; do tar --list --force-local --file "$file"; done | head -n "$limit" | wc -l
            """
        let output =
            (try? runInUserNamespace(["sh", "-c", script, "sh", "\(free + 1)"] + archives))?.output ?? []
        let counts = String(decoding: output, as: UTF8.self).split(separator: "\n").compactMap { Int($0) }
        guard counts.count == 2 else { return false }
        // `counts` holds the total bytes and the number of files. Add one block per file for rounding. Check the free inodes too,
        // if the file system reports an inode count.
        return counts[0] + counts[1] * Int(disk.f_frsize) > free
            || disk.f_files > 0 && counts[1] > disk.f_favail
    }
}
