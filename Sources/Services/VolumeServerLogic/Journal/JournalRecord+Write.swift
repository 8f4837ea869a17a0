// Shortens the records of a write. A database rewrites the whole last page of its log for each commit, although the start of that
// page is unchanged and the end consists of zeros.

extension JournalRecord {
    /// A record for fewer zeros than this would be about as long as the zeros.
    private static let zerosMinimum: Int = 64

    /// Returns the records for a write of `bytes`.
    ///
    /// - Parameter former: the bytes that the file had at `offset` before the write. Any prefix of them may be given.
    package static func describingWrite(
        of bytes: UnsafeRawBufferPointer, to inode: UInt64, at offset: Int, replacing former: [UInt8]
    ) -> [JournalRecord] {
        var (start, end): (Int, Int) = (0, bytes.count)
        let compared: Int = min(former.count, bytes.count)
        former.withUnsafeBytes { former in
            while start + 8 <= compared, former.word(at: start) == bytes.word(at: start) { start += 8 }
        }
        while start < compared, former[start] == bytes[start] { start += 1 }
        while end - 8 >= start, bytes.word(at: end - 8) == 0 { end -= 8 }
        while end > start, bytes[end - 1] == 0 { end -= 1 }
        if bytes.count - end < zerosMinimum { end = bytes.count }
        var records: [JournalRecord] = []
        if start < end {
            let changed = [UInt8](UnsafeRawBufferPointer(rebasing: bytes[start..<end]))
            records.append(.write(inode, offset: offset + start, bytes: changed))
        }
        if end < bytes.count { records.append(.zero(inode, offset + end..<offset + bytes.count)) }
        return records
    }
}

extension UnsafeRawBufferPointer {
    fileprivate func word(at offset: Int) -> UInt64 { loadUnaligned(fromByteOffset: offset, as: UInt64.self) }
}
