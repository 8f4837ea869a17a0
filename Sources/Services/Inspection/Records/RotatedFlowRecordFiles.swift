// The flow records files of one instance: the file that its sidecar currently writes, and the older rotated files.

import Glibc
import HostSupport
import Identity
import Primitives

package struct RotatedFlowRecordFiles {
    /// The path of the current file, `…/INSTANCE.jsonl`, which may not exist.
    package let base: String
    /// The workload as `namespace/name`, taken from the directory names.
    package let workload: String
    package let instance: String
    /// The files that exist, the oldest first.
    package let paths: [String]

    /// Returns one value for each instance that has a connection log in `files`. Each value covers the current file and its
    /// rotated files.
    package static func groupedByInstance(_ files: [FlowRecordFile]) -> [RotatedFlowRecordFiles] {
        var seen: Set<String> = []
        return files.compactMap { file in
            let base = basePath(of: file.path)
            guard seen.insert(base).inserted else { return nil }
            return RotatedFlowRecordFiles(base: base, workload: file.workload, instance: file.instance)
        }.sorted { ($0.workload, $0.base) < ($1.workload, $1.base) }
    }

    /// - Parameter path: the path of the instance's current connection log, or of any of its rotated files.
    package init(holding path: String) {
        let base = RotatedFlowRecordFiles.basePath(of: path)
        let parts = base.split(separator: "/").map(String.init)
        self.init(
            base: base, workload: parts.suffix(3).dropLast().joined(separator: "/"),
            instance: parts.last.map { String($0.prefix { $0 != "." }) } ?? base)
    }

    private init(base: String, workload: String, instance: String) {
        self.base = base
        self.workload = workload
        self.instance = instance
        let numbers = stride(from: RotatedFlowRecordFiles.numbersMaximum, to: 0, by: -1)
        paths = (numbers.map { "\(base).\($0)" } + [base]).filter { FileStatus($0) != nil }
    }

    /// The highest rotation number searched for. Exceeds what a sidecar retains, to include files that were saved manually.
    private static let numbersMaximum = 64

    /// Removes the rotation number from a path, so that `x.jsonl.3` becomes `x.jsonl`.
    private static func basePath(of path: String) -> String {
        guard let dot = path.lastIndex(of: "."), Int(path[path.index(after: dot)...]) != nil else {
            return path
        }
        return String(path[..<dot])
    }

    /// Whether the log has been rotated up to the maximum number of files, so that the sidecar may have deleted older files.
    package var mayLackBeginning: Bool {
        paths.contains { $0 == "\(base).\(Limits.recordFilesMaximum - 1)" }
    }

    /// The first eight digits of the instance id, for display.
    package var label: String { String(instance.prefix(8)) }
}

/// A consistent set of open descriptors for all rotated records files of one instance.
package final class FlowRecordSeriesReader {
    package let series: RotatedFlowRecordFiles
    private let descriptors: [Int32]

    /// Opens all files of the series, and retries if they are rotated meanwhile. Throws if a file can't be read.
    package init(_ base: String) throws(CommandError) {
        for _ in 0..<8 {
            let series = RotatedFlowRecordFiles(holding: base)
            let opened = series.paths.map { open($0, O_RDONLY | O_CLOEXEC) }
            let code = errno
            let identities = opened.map(FileIdentity.init(descriptor:))
            // Detect a concurrent rotation by checking that each path still refers to the file that was opened.
            let isStill = zip(series.paths, identities).allSatisfy { FileIdentity(path: $0) == $1 }
            if isStill, !opened.contains(-1), RotatedFlowRecordFiles(holding: base).paths == series.paths {
                self.series = series
                descriptors = opened
                return
            }
            for descriptor in opened where descriptor >= 0 { close(descriptor) }
            if let failed = zip(series.paths, opened).first(where: { $0.1 < 0 && access($0.0, F_OK) == 0 }) {
                throw CommandError(
                    "cannot read \(failed.0): \(errorText(code))",
                    fix: "run this command as the user who owns that file", exitCode: 2)
            }
        }
        throw CommandError("\(base) is rotated faster than it can be read", fix: "try again", exitCode: 2)
    }

    deinit { for descriptor in descriptors { close(descriptor) } }

    /// Calls `body` with each line, oldest first, along with its file's index and its 1-based line number.
    package func forEachNumberedLine(
        _ body: (UnsafeRawBufferPointer, FileLineScanner.LineEnding, Int, Int) -> Void
    )
        throws(CommandError)
    {
        for (file, descriptor) in descriptors.enumerated() {
            if file == descriptors.count - 1 { FlowRecordSeriesReader.waitForTrailingNewline(in: descriptor) }
            lseek(descriptor, 0, SEEK_SET)
            var number = 0
            let code = FileLineScanner.forEachLine(in: descriptor) { line, end in
                number += 1
                body(line, end, file, number)
            }
            guard code == 0 else {
                throw CommandError(
                    "cannot read \(series.paths[file]): \(errorText(code))", fix: "check the disk",
                    exitCode: 2)
            }
        }
    }

    /// Waits up to 50 ms for the file to end in a newline, in case its last line is still being written.
    private static func waitForTrailingNewline(in descriptor: Int32) {
        for _ in 0..<5 {
            let size = lseek(descriptor, 0, SEEK_END)
            var last: UInt8 = 10
            guard size > 0, pread(descriptor, &last, 1, size - 1) == 1, last != 10 else { return }
            usleep(10_000)
        }
    }
}

/// Identifies a file regardless of its name.
struct FileIdentity: Hashable {
    let device: UInt
    let number: UInt

    init?(descriptor: Int32) {
        var status = stat()
        guard descriptor >= 0, fstat(descriptor, &status) == 0 else { return nil }
        self.init(status)
    }

    init?(path: String) {
        var status = stat()
        guard stat(path, &status) == 0 else { return nil }
        self.init(status)
    }

    private init(_ status: stat) {
        device = UInt(status.st_dev)
        number = UInt(status.st_ino)
    }
}

extension [FlowRecordFile] {
    /// Calls `body` with each complete line of each file, and returns the paths of the unreadable files. A file that appears
    /// under two names because of a concurrent rotation is read only once.
    package func forEachLineReturningUnreadablePaths(_ body: (FlowRecordFile, UnsafeRawBufferPointer) -> Void)
        -> [String]
    {
        var unread: [String] = []
        var read: Set<FileIdentity> = []
        for file in self {
            let descriptor = open(file.path, O_RDONLY | O_CLOEXEC)
            guard let identity = FileIdentity(descriptor: descriptor) else {
                // A missing file isn't an error, because old files are deleted in normal operation.
                if errno != ENOENT { unread.append(file.path) }
                continue
            }
            defer { close(descriptor) }
            guard read.insert(identity).inserted else { continue }
            let code = FileLineScanner.forEachLine(in: descriptor) { line, end in
                if end == .newline { body(file, line) }
            }
            if code != 0 { unread.append(file.path) }
        }
        return unread
    }
}
