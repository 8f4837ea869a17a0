// Verifies the hash chain of a flow records file, to detect lines that its sidecar didn't write.
//
// Theory of operation
//
//   Each line ends in `"chain":"…"`: the BLAKE2b-256 of the line up to that member, keyed with the previous
//   line's hash, or with 32 zero bytes for an instance's first line. The chain continues across rotated files.
//   Changing, removing, inserting or moving a line therefore causes a hash mismatch. After a mismatch, the
//   check resumes from the hash that the line states, so that it finds every break, not only the first.
//
//   When a sidecar deletes its oldest file, it writes a line with that file's last hash. This hash verifies the
//   first remaining line, so that a line removed there is detected too. Earlier releases didn't write that line.
//
//   The chain alone can't detect lines cut off at the very end, or a completely rewritten file. The
//   signatures can reveal these; see `RecordSignatureVerifier`. A missing final signature fails the
//   verification only with `--strict`.

import Glibc
import Identity
import Primitives

package struct RecordChainVerifier {
    package enum BreakKind: String {
        /// The line was changed, or lines before it are missing.
        case changed
        /// The line is chained to a line other than the one before it.
        case moved
        /// The line isn't a record that ends in a hash.
        case unreadable
        /// The line was only partly written.
        case torn
        /// The line starts a new hash chain instead of continuing the existing chain.
        case begunAgain = "begun-anew"
    }

    package struct ChainBreak {
        /// The index of the file in its series of rotated files, oldest first.
        package let file: Int
        /// The line number, starting at 1.
        package let line: Int
        package var kind: BreakKind
        /// The position of the line that this line is actually chained to, if known.
        package var follows: (file: Int, line: Int)?
        /// The bytes that the line's hash covers. Used to search for the line that originally preceded it; nil if no search is needed.
        fileprivate let body: [UInt8]?
        fileprivate let chain: [UInt8]
    }

    package private(set) var lines = 0
    package private(set) var breaks: [ChainBreak] = []
    /// Counts all breaks, including those that aren't stored.
    package private(set) var breakCount = 0
    /// False if the first line can't be verified because the lines before it were deleted.
    package private(set) var isFirstLineProved = true
    /// The first line, while it can't be verified because the line before it was deleted. A later line may state the deleted
    /// line's hash.
    private var first: (body: [UInt8], chain: [UInt8])?
    private var hasCut = false

    static let breaksMaximum = 64

    /// The previous line's hash, or nil before the first line.
    package private(set) var previous: [UInt8]?
    /// Whether the previous line had no readable hash, so that the next line can't be verified against it.
    private var isUncertain = false
    private let mayLackBeginning: Bool

    /// - Parameter mayLackBeginning: whether older files have been dropped by normal rotation.
    package init(mayLackBeginning: Bool) { self.mayLackBeginning = mayLackBeginning }

    package static let beginning = [UInt8](repeating: 0, count: 32)

    var isIntact: Bool { breakCount == 0 }

    package mutating func verifyLine(
        _ line: UnsafeRawBufferPointer, _ end: FileLineScanner.LineEnding, file: Int, number: Int
    ) {
        lines += 1
        if end == .newline, let previous,
            let chain = RecordChainVerifier.hashIfCorrectlyChained(line: line, previousHash: previous)
        {
            self.previous = chain
            isUncertain = false
            if first != nil { verifyFirstLine(usingDeletionNotice: line) }
            return
        }
        guard end == .newline, let (body, chain) = RecordChainVerifier.splitBodyAndHash(line) else {
            isUncertain = true
            let isTorn = end == .endOfFile || end == .newline && RecordChainVerifier.isPartialRecord(line)
            return recordChainBreak(isTorn ? .torn : .unreadable, fileIndex: file, lineNumber: number)
        }
        defer {
            previous = chain
            isUncertain = false
        }
        if RecordChainVerifier.chainHash(of: body, previousHash: RecordChainVerifier.beginning) == chain {
            if previous == nil, !isUncertain { return }
            return recordChainBreak(.begunAgain, fileIndex: file, lineNumber: number)
        }
        // Detect a partly written line that is directly followed by the next record, without a newline.
        if let rest = RecordChainVerifier.recordAfterPartialWrite(in: body),
            [previous ?? RecordChainVerifier.beginning, RecordChainVerifier.beginning].contains(where: {
                RecordChainVerifier.chainHash(of: rest, previousHash: $0) == chain
            })
        {
            return recordChainBreak(.torn, fileIndex: file, lineNumber: number)
        }
        // Don't report a mismatch if the previous line was unreadable, because that break is already reported.
        if isUncertain { return }
        if previous == nil, mayLackBeginning {
            isFirstLineProved = false
            first = (Array(body), chain)
            return
        }
        recordChainBreak(.changed, fileIndex: file, lineNumber: number, body: body, statedHash: chain)
    }

    /// A sidecar that deletes its oldest file logs a notice with the hash of that file's last line. If `line` is such a notice,
    /// uses the hash to verify the first remaining line.
    private mutating func verifyFirstLine(usingDeletionNotice line: UnsafeRawBufferPointer) {
        guard let first, let end = FlowRecordLine.deletedFileHash(in: line) else { return }
        hasCut = true
        guard
            first.body.withUnsafeBytes({ RecordChainVerifier.chainHash(of: $0, previousHash: end) })
                == first.chain
        else { return }
        isFirstLineProved = true
        self.first = nil
    }

    /// Call this after the last line. Reports the first line as changed if the sidecar has logged the last hashes of deleted
    /// files, but the first line doesn't follow from any of those hashes.
    package mutating func finish() {
        guard hasCut, first != nil else { return }
        recordChainBreak(.changed, fileIndex: 0, lineNumber: 1)
    }

    private mutating func recordChainBreak(
        _ kind: BreakKind, fileIndex file: Int, lineNumber line: Int, body: UnsafeRawBufferPointer? = nil,
        statedHash chain: [UInt8] = []
    ) {
        breakCount += 1
        guard breaks.count < RecordChainVerifier.breaksMaximum else { return }
        breaks.append(
            ChainBreak(file: file, line: line, kind: kind, body: body.map { Array($0) }, chain: chain))
    }

    // MARK: Second pass to find moved lines

    /// Whether any break could be a moved line, so that a second pass should search for its real predecessor.
    package var needsPredecessorSearch: Bool { breaks.contains { $0.body != nil } }

    /// Tests whether `line` is the real predecessor of a line reported as changed, and if so reclassifies that line as moved.
    package mutating func markMovedLines(chainedTo line: UnsafeRawBufferPointer, file: Int, number: Int) {
        guard let (_, chain) = RecordChainVerifier.splitBodyAndHash(line) else { return }
        for index in breaks.indices where breaks[index].kind == .changed {
            guard let body = breaks[index].body,
                body.withUnsafeBytes({ RecordChainVerifier.chainHash(of: $0, previousHash: chain) })
                    == breaks[index].chain
            else { continue }
            breaks[index].kind = .moved
            breaks[index].follows = (file, number)
        }
    }

    // MARK: Line parsing

    private static let marker: StaticString = #","chain":""#
    private static let markerBytes = 10
    private static let suffixBytes = 10 + 64 + 2

    /// Returns the line's hash if it chains correctly from `previous`, or nil. This is the fast path, which nearly every line takes.
    private static func hashIfCorrectlyChained(line: UnsafeRawBufferPointer, previousHash previous: [UInt8])
        -> [UInt8]?
    {
        let start = line.count - suffixBytes
        guard start > 0, line.first == UInt8(ascii: "{"), hasChainFieldPrefix(in: line, at: start),
            line[line.count - 2] == UInt8(ascii: "\""), line[line.count - 1] == UInt8(ascii: "}")
        else { return nil }
        let chain = chainHash(of: UnsafeRawBufferPointer(rebasing: line[..<start]), previousHash: previous)
        var position = start + markerBytes
        for byte in chain {
            guard line[position] == Hex.digit(byte >> 4), line[position + 1] == Hex.digit(byte & 15) else {
                return nil
            }
            position += 2
        }
        return chain
    }

    private static func hasChainFieldPrefix(in line: UnsafeRawBufferPointer, at start: Int) -> Bool {
        marker.withUTF8Buffer { marker in
            memcmp(line.baseAddress! + start, marker.baseAddress!, marker.count) == 0
        }
    }

    /// Splits a line into the bytes that are hashed and the hash that the line states. Returns nil if the line doesn't end in a hash.
    static func splitBodyAndHash(_ line: UnsafeRawBufferPointer) -> (
        body: UnsafeRawBufferPointer, chain: [UInt8]
    )? {
        guard line.count > suffixBytes, line.first == UInt8(ascii: "{") else { return nil }
        let start = line.count - suffixBytes
        let digits = line[(start + markerBytes)..<(line.count - 2)]
        guard hasChainFieldPrefix(in: line, at: start), line.last == UInt8(ascii: "}"),
            line[line.count - 2] == UInt8(ascii: "\""),
            // Refuse uppercase digits, so that each hash has one spelling.
            !digits.contains(where: { (UInt8(ascii: "A")...UInt8(ascii: "F")).contains($0) }),
            let chain = [UInt8](hex: String(decoding: digits, as: UTF8.self))
        else { return nil }
        return (UnsafeRawBufferPointer(rebasing: line[..<start]), chain)
    }

    /// Returns whether the line begins like a record but has no closing brace. A sidecar appends a newline to such a partly
    /// written line before it writes more.
    private static func isPartialRecord(_ line: UnsafeRawBufferPointer) -> Bool {
        line.index(of: #"{"time":""#) == 0 && line.last != UInt8(ascii: "}")
    }

    private static func chainHash(of body: UnsafeRawBufferPointer, previousHash key: [UInt8]) -> [UInt8] {
        BLAKE2b.hash(body, key: key)
    }

    /// Returns the bytes from the start of the last record in `body`, or nil if `body` doesn't contain a second record.
    private static func recordAfterPartialWrite(in body: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
        var last: Int?
        var position = 1
        while let next = body.index(of: #"{"time":""#, from: position) {
            last = next
            position = next + 1
        }
        return last.map { UnsafeRawBufferPointer(rebasing: body[$0...]) }
    }
}
