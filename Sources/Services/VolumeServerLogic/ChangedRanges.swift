// Collects the parts of files that programs change during a snapshot, so that the snapshot needn't read large files again.

/// Bytes of a file that may have changed.
package struct ChangedRange: Equatable, Sendable {
    package let inode: UInt64
    package let bytes: Range<Int>

    package init(inode: UInt64, bytes: Range<Int>) {
        self.inode = inode
        self.bytes = bytes
    }
}

package struct ChangedRanges {
    /// The key of 64 consecutive blocks, each of which has one bit.
    private struct Segment: Hashable {
        let inode: UInt64
        let number: Int
    }

    package static let entriesMaximum: Int = 16_384
    private static let blockBytes: Int = 32 << 10
    /// A range that is longer than this, or ends beyond `preciseOffsetMaximum`, is extended to the end of the file.
    private static let preciseBytesMaximum: Int = 64 << 20
    private static let preciseOffsetMaximum: Int = 1 << 60

    private var segments: [Segment: UInt64] = [:]
    /// For each inode, the offset from which everything may have changed.
    private var tails: [UInt64: Int] = [:]
    private var hasOverflowed: Bool = false

    package init() {}

    package mutating func insert(_ range: ChangedRange) {
        let bytes: Range<Int> = range.bytes
        guard !bytes.isEmpty, !hasOverflowed else { return }
        if bytes.count > ChangedRanges.preciseBytesMaximum
            || bytes.upperBound > ChangedRanges.preciseOffsetMaximum
        {
            tails[range.inode] = min(tails[range.inode] ?? .max, bytes.lowerBound)
        } else {
            for block in bytes.lowerBound / ChangedRanges.blockBytes...(bytes.upperBound - 1)
                / ChangedRanges.blockBytes
            {
                segments[Segment(inode: range.inode, number: block / 64), default: 0] |=
                    1 << UInt64(block % 64)
            }
        }
        if segments.count + tails.count > ChangedRanges.entriesMaximum {
            (segments, tails, hasOverflowed) = ([:], [:], true)
        }
    }

    /// Removes and returns collected ranges. Fewer than `count` are returned only if none remain, and at most 31 more.
    ///
    /// - Returns: nil if there were too many changes to store, so that any byte may have changed.
    package mutating func take(about count: Int) -> [ChangedRange]? {
        defer { hasOverflowed = false }
        guard !hasOverflowed else { return nil }
        var ranges: [ChangedRange] = []
        for (inode, offset) in tails where ranges.count < count {
            ranges.append(ChangedRange(inode: inode, bytes: offset..<Int.max))
            tails[inode] = nil
        }
        for (segment, blocks) in segments where ranges.count < count {
            var rest: UInt64 = blocks
            while rest != 0 {
                let first: Int = rest.trailingZeroBitCount
                let end: Int = first + (~(rest >> first)).trailingZeroBitCount
                let offset: Int = segment.number * 64 * ChangedRanges.blockBytes
                ranges.append(
                    ChangedRange(
                        inode: segment.inode,
                        bytes: offset + first * ChangedRanges.blockBytes..<offset + end
                            * ChangedRanges.blockBytes))
                rest &= UInt64.max << end
            }
            segments[segment] = nil
        }
        return ranges
    }
}

extension FUSEOperation {
    /// Whether the operation may change anything that a snapshot contains.
    package var changesFiles: Bool {
        switch self {
        case .setStatus, .create, .link, .remove, .rename, .write, .allocate, .setAttribute, .removeAttribute:
            true
        case .initialize, .lookUp, .forget, .getStatus, .getFileSystemStatus, .readLink, .open, .release,
            .read,
            .readDirectory, .seek, .sync, .getAttribute, .listAttributes, .unsupported, .malformed:
            false
        }
    }

    /// The bytes of the request's file that the operation may change, even if it fails.
    package var changedBytes: Range<Int>? {
        switch self {
        case .write(let write): write.offset..<write.offset + write.bytes.count
        case .allocate(let offset, let length, _): offset..<offset + min(length, .max - offset)
        // Bytes that a truncation removes read as zeros if the file grows again.
        case .setStatus(let change): change.size.map { $0..<Int.max }
        default: nil
        }
    }
}
