// Reads the write-ahead log of a PostgreSQL cluster page by page.
//
// Theory of operation
//
//   The log is a sequence of segment files. Each page's header has its own position, which distinguishes a written page from
//   the zeros and stale pages of a new or recycled segment. Pages are written in order and only grow, so a page is final
//   once a later page has been seen. A segment may end early, in which case the log continues in the next segment.

import Glibc
import HostSupport
import Identity
import Primitives

/// The fields of `global/pg_control` and `postmaster.pid` that are needed to read the write-ahead log.
struct PostgresControlData: Equatable {
    static let bytesRead = 232

    /// Identifies one run of one PostgreSQL server. No other run writes the same write-ahead log.
    let identity: [UInt8]
    let timeline: UInt32
    let checkpoint: Int
    let segmentBytes: Int

    /// Returns nil unless the files show a running primary of version 12 or later that logs all its changes.
    init?(control: [UInt8], pidFile: [UInt8]) {
        guard control.count >= PostgresControlData.bytesRead else { return nil }
        func controlFileField<Value: BitwiseCopyable>(_ offset: Int) -> Value {
            control.withUnsafeBytes { $0.loadUnaligned(fromByteOffset: offset, as: Value.self) }
        }
        let (state, level): (UInt32, UInt32) = (controlFileField(16), controlFileField(172))
        let (pageBytes, segmentBytes): (UInt32, UInt32) = (controlFileField(224), controlFileField(228))
        // The first three lines of `postmaster.pid` are the process id, the data directory and the start time.
        let run = pidFile.split(separator: UInt8(ascii: "\n")).prefix(3)
        (timeline, checkpoint, self.segmentBytes) = (
            controlFileField(48), controlFileField(32), Int(segmentBytes)
        )
        // PostgreSQL stores 1234567.0 to check its float format. Here it verifies that the fields are at the expected offsets.
        guard controlFileField(208) == 1_234_567.0 as Double, state == PostgresControlData.inProduction,
            level > 0,
            pageBytes == PostgresLog.pageBytes, segmentBytes.nonzeroBitCount == 1,
            (1 << 20...1 << 30).contains(segmentBytes), (0..<1 << 60).contains(checkpoint), run.count == 3
        else { return nil }
        identity = BLAKE2b.hash(Array(control[..<8] + control[48..<52]) + run.joined())
    }

    private static let inProduction: UInt32 = 6

    func walFileName(ofSegment number: Int) -> String {
        let perName = (1 << 32) / segmentBytes
        return [Int(timeline), number / perName, number % perName].map { part in
            let digits = String(part, radix: 16, uppercase: true)
            return String(repeating: "0", count: max(0, 8 - digits.count)) + digits
        }.joined()
    }
}

struct PostgresLog {
    static let pageBytes = 8_192

    let control: PostgresControlData
    /// Opens a segment by its number.
    let segment: (Int) -> OpenSnapshotFile?

    /// Returns the log position stored in a page's header.
    static func logPosition(ofPage page: some Collection<UInt8>) -> Int? {
        let head = Array(page.prefix(16))
        return head.count < 16
            ? nil : head.withUnsafeBytes { $0.loadUnaligned(fromByteOffset: 8, as: Int.self) }
    }

    /// Returns the position of the written page that follows `position`, or nil at the end of the log.
    private func nextPagePosition(after position: Int) -> Int? {
        let next = position + PostgresLog.pageBytes
        let nextSegment = (position / control.segmentBytes + 1) * control.segmentBytes
        if isPageWritten(at: next) { return next }
        // Check the page at `next` again before skipping to the next segment, because the server may have filled the current
        // segment since the first check.
        return !isPageWritten(at: nextSegment) ? nil : isPageWritten(at: next) ? next : nextSegment
    }

    private func read(_ count: Int, at position: Int) -> [UInt8] {
        (try? segment(position / control.segmentBytes)?.read(count, at: position % control.segmentBytes))
            ?? []
    }

    private func isPageWritten(at position: Int) -> Bool {
        PostgresLog.logPosition(ofPage: read(16, at: position)) == position
    }

    /// The position of the last page, or nil if the page of the last checkpoint is missing.
    var lastPagePosition: Int? {
        var position = control.checkpoint - control.checkpoint % PostgresLog.pageBytes
        guard isPageWritten(at: position) else { return nil }
        while let next = nextPagePosition(after: position) { position = next }
        return position
    }

    /// Returns the log pages from `start` on, including the page at `start`, which may have grown since it was sent.
    ///
    /// - Returns: nil if pages are missing because the server has removed or recycled their segment.
    func pages(from start: Int, atMost limit: Int) -> (pages: [[UInt8]], isComplete: Bool)? {
        var positions = [start]
        while positions.count <= limit, let next = nextPagePosition(after: positions[positions.count - 1]) {
            positions.append(next)
        }
        let isComplete = positions.count <= limit
        let pages = positions.prefix(limit).map { read(PostgresLog.pageBytes, at: $0) }
        // Check that each segment's first page is still intact. A recycled segment file is overwritten from its start, and would
        // otherwise appear to end early.
        let firstPages = Set(positions.map { $0 - $0 % control.segmentBytes })
        guard zip(pages, positions).allSatisfy({ PostgresLog.logPosition(ofPage: $0) == $1 }),
            firstPages.allSatisfy(isPageWritten),
            // A complete log must reach the last checkpoint. If it doesn't, the next segment is missing.
            !isComplete || positions[positions.count - 1] + PostgresLog.pageBytes > control.checkpoint
        else { return nil }
        return (pages, isComplete)
    }
}
