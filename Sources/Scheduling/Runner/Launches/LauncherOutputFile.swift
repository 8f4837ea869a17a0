// Locates the output of a managed workload. The program's output normally goes to the workload's log, and that of mesh-launch to
// a file owned by the runner.

import Glibc
import Identity
import SystemIO
import Workloads

enum LauncherOutputFile {
    private static let bytesMaximum = 16 << 20

    static func path(in directory: String) -> String { directory + "/output" }

    /// Opens the launcher's output file for appending. A large file is rotated first.
    static func open(in directory: String) -> Int32 {
        let path = path(in: directory)
        var status = stat()
        if stat(path, &status) == 0, status.st_size > bytesMaximum { rename(path, path + ".1") }
        return Glibc.open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
    }

    /// Returns the last line of output of the program or of its mesh-launch, whichever was written later. The line may explain
    /// why the program exited.
    static func lastOutputLine(of name: WorkloadName, _ files: ManagedInstanceFiles) -> String {
        // An instance's number doesn't identify its log, because each instance takes the first free log. So use the newest log of
        // an exited instance. Such a log ends with a line that mesh wrote.
        let directory = files.paths.logDirectory(name)
        let logs = FileBytes.entryNames(inDirectory: directory).filter { Int($0) != nil }.map {
            "\(directory)/\($0)/\(MeshPaths.outputName)"
        }
        let closed = logs.filter { trailingLines($0).last.flatMap { OutputLine($0) }?.stream == .mesh }
        let log = closed.max { modificationTime($0) < modificationTime($1) } ?? ""
        let launcher = path(in: files.directory(name))
        guard modificationTime(log) > modificationTime(launcher) else {
            return truncatedText(trailingLines(launcher).last ?? [])
        }
        let said = trailingLines(log).compactMap { OutputLine($0) }.last { $0.stream != .mesh }
        return truncatedText(said?.text ?? [])
    }

    private static func truncatedText(_ line: ArraySlice<UInt8>) -> String {
        String(String(decoding: line, as: UTF8.self).prefix(300))
    }

    /// Returns a file's modification time in nanoseconds since 1970, or 0 if the file is missing or empty.
    private static func modificationTime(_ path: String) -> Int {
        var status = stat()
        guard stat(path, &status) == 0, status.st_size > 0 else { return 0 }
        return status.st_mtim.tv_sec * 1_000_000_000 + status.st_mtim.tv_nsec
    }

    private static func trailingLines(_ path: String) -> [ArraySlice<UInt8>] {
        let file = Glibc.open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return [] }
        defer { close(file) }
        let end = lseek(file, 0, SEEK_END)
        var buffer = [UInt8](repeating: 0, count: 4096)
        let count = pread(file, &buffer, buffer.count, max(0, end - off_t(buffer.count)))
        return buffer[..<max(0, count)].split(separator: UInt8(ascii: "\n"))
    }
}
