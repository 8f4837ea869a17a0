// Programs that may read and write files of every owner that the workloads of images have.

import Glibc

package enum UserNamespaceRun {
    package static func run(
        _ words: [String], through pipe: ToolRun.Pipe? = nil, hasStalled: (() -> Bool)? = nil
    )
        throws(CommandError) -> ToolRun
    {
        guard let launcher = ProgramSearch.own("mesh-launch") else {
            throw CommandError(
                "mesh-launch was not found next to mesh or in PATH",
                fix: "install all mesh executables in the same directory")
        }
        return try ToolRun.run([launcher, "--inside-ids"] + words, through: pipe, hasStalled: hasStalled)
    }

    /// As `removeTree`, for files that may belong to subordinate ids. Only a program that `mesh-launch` starts has those ids, and
    /// the launcher of every release can start rm(1), which follows no link either.
    package static func removeTrees(_ paths: [String], staysOnFileSystem: Bool = false) throws(CommandError)
        -> ToolRun
    {
        try run(["rm", "-rf"] + (staysOnFileSystem ? ["--one-file-system"] : []) + ["--"] + paths)
    }

    /// Runs a shell's script that unpacks what somebody else may have packed, an image or a volume: whatever lies in it,
    /// nothing but `directory` can be written.
    ///
    /// - Parameters:
    ///   - directory: one of mesh's own, which nobody else may enter (`PrivateDirectory`).
    ///   - words: the script's arguments, from `$1` on.
    package static func unpack(
        _ script: String, _ words: [String], into directory: String, makesDevices: Bool = false,
        through pipe: ToolRun.Pipe? = nil, eachSecond: (() -> Void)? = nil
    ) throws(CommandError) -> ToolRun {
        try run(
            (makesDevices ? [] : ["--no-devices"]) + ["--only", directory, "sh", "-c", script, "sh"] + words,
            through: pipe,
            hasStalled: eachSecond.map { tick in
                {
                    tick()
                    return false
                }
            })
    }

    /// Whether the files of these tar archives need more than the disk has free. The tools remove their half-done work, so
    /// the disk isn't full any more when they have failed.
    package static func lacksRoom(for archives: [String], at directory: String) -> Bool {
        var disk = statvfs()
        guard statvfs(directory, &disk) == 0 else { return false }
        let free = Int(disk.f_bavail) * Int(disk.f_frsize)
        let script = """
            limit=$1; shift
            for file; do tar --extract --to-stdout --force-local --file "$file"; done | head -c "$limit" | wc -c
            for file; do tar --list --force-local --file "$file"; done | head -n "$limit" | wc -l
            """
        let output = (try? run(["sh", "-c", script, "sh", "\(free + 1)"] + archives))?.output ?? []
        let counts = String(decoding: output, as: UTF8.self).split(separator: "\n").compactMap { Int($0) }
        guard counts.count == 2 else { return false }
        // Each file may waste a block. Some file systems don't count their inodes.
        return counts[0] + counts[1] * Int(disk.f_frsize) > free
            || disk.f_files > 0 && counts[1] > disk.f_favail
    }
}
