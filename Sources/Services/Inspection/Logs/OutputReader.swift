// The entries of one directory of a log, in their order, and over the renaming of its files.

import CLinuxShims
import Glibc
import Workloads

struct OutputReader {
    let directory: OutputDirectory
    /// Whether the reader continues into the directory's newer files.
    private let isWhole: Bool
    /// The remaining files; the first is being read.
    private var files: [OutputFile]
    private var buffer: [UInt8] = []
    private var start = 0
    /// Files were gone before they were read.
    private(set) var hasMissed = false
    /// Nil before the first, and where there is none now.
    private(set) var next: OutputLine?

    private var filter: LogFilter?
    /// Where each of the filter's needles comes next in the buffer.
    private var hits: [Int] = []

    /// - Parameter since: files that were last written before this second aren't read.
    init(_ directory: OutputDirectory, filter: LogFilter? = nil, since: Int? = nil) {
        self.directory = directory
        self.filter = filter
        isWhole = true
        files = directory.files()
        while let since, files.count > 1, files[0].modified < since { files.removeFirst() }
    }

    private init(_ directory: OutputDirectory, only file: OutputFile, filter: LogFilter?) {
        self.directory = directory
        self.filter = filter
        isWhole = false
        files = [file]
    }

    /// Passes over files that aren't needed for the last lines.
    ///
    /// - Returns: how many of the program's lines are left, all of them or `count` at least.
    mutating func skip(toLast count: Int, where isWanted: (OutputLine) -> Bool) -> Int {
        var lines = 0
        for (index, file) in files.enumerated().reversed() {
            var reader = OutputReader(directory, only: file, filter: filter)
            var counted = LineCount()
            while reader.advance(), let line = reader.next {
                if isWanted(line) { lines += counted.add(line) }
            }
            lseek(file.descriptor, 0, SEEK_SET)
            if lines >= count {
                files.removeFirst(index)
                return lines
            }
        }
        return lines
    }

    /// Removes and returns the next entry.
    mutating func take() -> OutputLine? {
        defer { next = nil }
        return next
    }

    /// Goes on to the next entry.
    ///
    /// - Returns: false where there is none now, but perhaps later.
    @discardableResult
    mutating func advance() -> Bool {
        while let entry = entry() {
            guard let line = OutputLine(entry), filter?.matches(line.text) != false else { continue }
            // A piece that is found stands for its line.
            next = filter == nil || line.isWhole ? line : OutputLine(line.entry(isWhole: true)[...])
            return true
        }
        next = nil
        return false
    }

    private mutating func entry() -> ArraySlice<UInt8>? {
        while true {
            skipToNeedle()
            if let newline = OutputReader.newline(in: buffer, from: start) {
                defer { start = newline + 1 }
                return buffer[start..<newline]
            }
            guard read() else { return nil }
        }
    }

    /// Passes over the entries in the buffer that the filter can't match.
    private mutating func skipToNeedle() {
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

    private static func newline(in bytes: [UInt8], from start: Int) -> Int? {
        bytes.withUnsafeBytes { bytes in
            guard let base = bytes.baseAddress, start < bytes.count else { return nil }
            return memchr(base + start, Int32(UInt8(ascii: "\n")), bytes.count - start).map {
                UnsafeRawPointer($0) - base
            }
        }
    }

    /// Adds to the buffer what comes next, from the next file where one is at its end.
    private mutating func read() -> Bool {
        buffer.removeFirst(start)
        start = 0
        hits = []
        while true {
            if let file = files.first, append(file) { return true }
            if files.count > 1 {
                // A leftover partial entry was cut off by a crash.
                buffer = []
                files.removeFirst()
            } else if !goOn() {
                return false
            }
        }
    }

    /// Looks for the files that follow the last one, which stays the first: something may have come to it between
    /// the reading and the renaming.
    private mutating func goOn() -> Bool {
        let newest = FileIdentity(path: directory.path + "/" + MeshPaths.outputName)
        guard isWhole, let newest, newest != files.first?.identity else { return false }
        var following = directory.files()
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

    private mutating func append(_ file: OutputFile) -> Bool {
        let size = buffer.count
        buffer.reserveCapacity(size + OutputReader.readBytes)
        let chunk = [UInt8](unsafeUninitializedCapacity: OutputReader.readBytes) { bytes, count in
            count = max(0, Glibc.read(file.descriptor, bytes.baseAddress, bytes.count))
        }
        // A crash may leave megabytes of zeros in the place of entries, and no entry is as long as a chunk.
        if chunk.count == OutputReader.readBytes, OutputReader.newline(in: chunk, from: 0) == nil {
            buffer = []
            return true
        }
        buffer += chunk
        return !chunk.isEmpty
    }

    private static let readBytes = 256 << 10
}

extension OutputLine {
    /// As it stands in a file, without the newline.
    func entry(isWhole: Bool) -> [UInt8] {
        Array(time) + " \(stream.rawValue) \(isWhole ? "F" : "P") ".utf8 + text
    }
}
