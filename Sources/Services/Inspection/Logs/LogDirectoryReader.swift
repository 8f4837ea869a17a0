// Reads the entries of one log directory in order, following its files across rotations.

import CLinuxShims
import Glibc
import Workloads

struct LogDirectoryReader {
    let directory: LogDirectory
    /// Whether the reader follows log rotation into newer files. False if the reader was created for a single file.
    private let isWhole: Bool
    /// The remaining files; the first is being read.
    private var files: [OpenLogFile]
    private var buffer: [UInt8] = []
    private var start = 0
    /// Whether log files were deleted before they could be read.
    private(set) var hasMissed = false
    /// The current entry; nil before the first `advanceToNextEntry`, after `takeCurrentEntry`, and if there is no entry at the moment.
    private(set) var next: OutputLine?

    private var filter: LogFilter?
    /// For each literal substring that the filter searches for (`needles`), the position of its next occurrence in the buffer.
    private var hits: [Int] = []

    /// - Parameter since: files that were last written before this time, in seconds since 1970, are skipped.
    init(_ directory: LogDirectory, filter: LogFilter? = nil, since: Int? = nil) {
        self.directory = directory
        self.filter = filter
        isWhole = true
        files = directory.openLogFiles()
        while let since, files.count > 1, files[0].modified < since { files.removeFirst() }
    }

    private init(_ directory: LogDirectory, only file: OpenLogFile, filter: LogFilter?) {
        self.directory = directory
        self.filter = filter
        isWhole = false
        files = [file]
    }

    /// Skips the older log files that hold none of the last `count` lines.
    ///
    /// - Returns: the number of the program's lines in the remaining files. This is at least `count`, unless the whole log has fewer.
    mutating func skipFilesBeforeLastLines(count: Int, where isWanted: (OutputLine) -> Bool) -> Int {
        var lines = 0
        for (index, file) in files.enumerated().reversed() {
            var reader = LogDirectoryReader(directory, only: file, filter: filter)
            var counted = CompletedLineCounter()
            while reader.advanceToNextEntry(), let line = reader.next {
                if isWanted(line) { lines += counted.countCompletedLines(after: line) }
            }
            lseek(file.descriptor, 0, SEEK_SET)
            if lines >= count {
                files.removeFirst(index)
                return lines
            }
        }
        return lines
    }

    /// Removes and returns the current entry, without advancing.
    mutating func takeCurrentEntry() -> OutputLine? {
        defer { next = nil }
        return next
    }

    /// Advances to the next entry.
    ///
    /// - Returns: false if there is none at the moment; more may be written later.
    @discardableResult
    mutating func advanceToNextEntry() -> Bool {
        while let entry = nextRawEntry() {
            guard let line = OutputLine(entry), filter?.matches(line.text) != false else { continue }
            // When a filter is set, a partial line that matches is treated as a complete line.
            next =
                filter == nil || line.isWhole
                ? line : OutputLine(line.encodedLogFileEntry(isWhole: true)[...])
            return true
        }
        next = nil
        return false
    }

    private mutating func nextRawEntry() -> ArraySlice<UInt8>? {
        while true {
            skipEntriesThatCannotMatch()
            if let newline = LogDirectoryReader.indexOfNewline(in: buffer, from: start) {
                defer { start = newline + 1 }
                return buffer[start..<newline]
            }
            guard refillBuffer() else { return nil }
        }
    }

    /// Skips the buffered entries that the filter can't match.
    private mutating func skipEntriesThatCannotMatch() {
        guard let needles = filter?.needles, !needles.isEmpty, start < buffer.count else { return }
        if hits.isEmpty { hits = needles.map { _ in -1 } }
        var (hits, start) = (hits, start)
        buffer.withUnsafeBytes { bytes in
            let base = bytes.baseAddress!
            for (index, needle) in needles.enumerated() where hits[index] < start {
                hits[index] =
                    mesh_find(base + start, bytes.count - start, needle, needle.count).map { $0 - base }
                    ?? bytes.count
            }
            var line = hits.min() ?? start
            while line > start, bytes[line - 1] != UInt8(ascii: "\n") { line -= 1 }
            start = line
        }
        self.hits = hits
        self.start = start
    }

    private static func indexOfNewline(in bytes: [UInt8], from start: Int) -> Int? {
        bytes.withUnsafeBytes { bytes in
            guard let base = bytes.baseAddress, start < bytes.count else { return nil }
            return memchr(base + start, Int32(UInt8(ascii: "\n")), bytes.count - start).map {
                UnsafeRawPointer($0) - base
            }
        }
    }

    /// Reads more data into the buffer, moving to the next file at the end of one. Returns false if there is none.
    private mutating func refillBuffer() -> Bool {
        buffer.removeFirst(start)
        start = 0
        hits = []
        while true {
            if let file = files.first, readChunkIntoBuffer(from: file) { return true }
            if files.count > 1 {
                // Discard a leftover partial entry, which was cut off by a crash.
                buffer = []
                files.removeFirst()
            } else if !appendRotatedFiles() {
                return false
            }
        }
    }

    /// Appends the files that log rotation has created to `files`, and returns whether there are any. The current file stays at
    /// the front, because it may have grown after the last read and before it was renamed.
    private mutating func appendRotatedFiles() -> Bool {
        let newest = FileIdentity(path: directory.path + "/" + MeshPaths.outputName)
        guard isWhole, let newest, newest != files.first?.identity else { return false }
        var following = directory.openLogFiles()
        if let last = files.first {
            if let index = following.firstIndex(where: { $0.identity == last.identity }) {
                following.removeFirst(index + 1)
            } else {
                hasMissed = true
            }
        }
        files += following
        return !following.isEmpty
    }

    private mutating func readChunkIntoBuffer(from file: OpenLogFile) -> Bool {
        let size = buffer.count
        buffer.reserveCapacity(size + LogDirectoryReader.readBytes)
        let chunk = [UInt8](unsafeUninitializedCapacity: LogDirectoryReader.readBytes) { bytes, count in
            count = max(0, Glibc.read(file.descriptor, bytes.baseAddress, bytes.count))
        }
        // Discard a chunk without a newline, because a crash may leave megabytes of zeros instead of entries, and no entry is as
        // long as a chunk.
        if chunk.count == LogDirectoryReader.readBytes,
            LogDirectoryReader.indexOfNewline(in: chunk, from: 0) == nil
        {
            buffer = []
            return true
        }
        buffer += chunk
        return !chunk.isEmpty
    }

    private static let readBytes = 256 << 10
}

extension OutputLine {
    /// Returns the entry as it is stored in a log file, without the newline.
    func encodedLogFileEntry(isWhole: Bool) -> [UInt8] {
        Array(time) + " \(stream.rawValue) \(isWhole ? "F" : "P") ".utf8 + text
    }
}
