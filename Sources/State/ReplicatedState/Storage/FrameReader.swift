import Primitives

/// Reads the frames of one file incrementally.
///
/// To use the reader, perform `nextReadOperation`, pass the bytes to `appendAndTakeConsumedBytes`, and call `nextFrame` until it
/// returns `.needsMore`. The buffer holds the latest read, preceded by any incomplete frame from earlier reads.
struct FrameReader {
    enum FrameReadResult: Equatable {
        case frame(StateFileFrame)
        case needsMore
        /// The bytes at `offset` aren't a valid frame.
        case invalid
        /// The reader has reached the end of its range.
        case end
    }

    let file: String
    let seed: UInt32
    /// The offset at which reading stops, which is at most the file's size.
    let end: Int
    /// The file offset of the next frame.
    private(set) var offset: Int
    private var buffer: [UInt8] = []
    private var used = 0
    private var wanted = Limits.stateReadBytes
    private var isAtEnd = false

    init(file: String, seed: UInt32, from offset: Int, to end: Int) {
        self.file = file
        self.seed = seed
        self.offset = offset
        self.end = end
    }

    /// The next read to perform.
    var nextReadOperation: DiskOperation {
        let held = buffer.count - used
        let start = offset + held
        return .read(file: file, offset: start, count: max(0, min(wanted, end - start)))
    }

    /// Appends the bytes of a completed read to the buffer, and removes the frames that were parsed since the last call.
    ///
    /// - Returns: the raw bytes of the removed frames, and their offset in the file.
    mutating func appendAndTakeConsumedBytes(_ bytes: [UInt8]) -> (offset: Int, bytes: [UInt8]) {
        let taken = Array(buffer[..<used])
        let start = offset - used
        if bytes.isEmpty { isAtEnd = true }
        buffer.removeFirst(used)
        buffer += bytes
        used = 0
        return (start, taken)
    }

    /// Parses the next frame, which must have the number `sequence` unless that is nil.
    mutating func nextFrame(expectedSequence sequence: UInt64?) -> FrameReadResult {
        if offset >= end { return .end }
        let parsed = buffer.withUnsafeBytes {
            StateFileFrame.parse($0, at: used, seed: seed, sequence: sequence)
        }
        switch parsed {
        case .frame(let frame, let index):
            offset += index - used
            used = index
            return .frame(frame)
        case .incomplete(let needed):
            guard !isAtEnd, offset + needed <= end else { return .invalid }
            wanted = max(Limits.stateReadBytes, needed)
            return .needsMore
        case .invalid:
            return .invalid
        }
    }
}

/// Searches for valid frames after an invalid one.
struct LogTailScanner {
    enum TailDiagnosis: Equatable {
        case needsMore
        /// The log is corrupt. This valid frame, found after the invalid one, proves that the missing log record had been durably
        /// written.
        case corrupt(StateFileFrame, offset: Int)
        /// The log ends in an interrupted write, which can be discarded. The discarded part may still contain valid frames, and
        /// `deadEnd` is the offset after the last of them.
        case torn(deadEnd: Int)
    }

    let file: String
    /// The file offset at which the next log record was expected, but no valid one was found.
    let from: Int
    /// The sequence number of the missing record.
    let missing: UInt64
    private let seed: UInt32
    private let end: Int
    private var start: Int
    private var buffer: [UInt8] = []
    private var position = 0
    private var needed = StateFileFrame.headBytes
    private var deadEnd: Int
    private var isAtEnd = false

    init(file: String, seed: UInt32, from offset: Int, to end: Int, missing: UInt64) {
        self.file = file
        self.seed = seed
        self.end = end
        self.missing = missing
        from = offset
        start = offset
        deadEnd = offset
    }

    var nextReadOperation: DiskOperation {
        let from = start + buffer.count
        let count = max(Limits.stateReadBytes, needed - (buffer.count - position))
        return .read(file: file, offset: from, count: max(0, min(count, end - from)))
    }

    mutating func appendReadBytes(_ bytes: [UInt8]) {
        if bytes.isEmpty { isAtEnd = true }
        buffer.removeFirst(position)
        start += position
        position = 0
        buffer += bytes
    }

    mutating func scanBufferedBytes() -> TailDiagnosis {
        while start + position + StateFileFrame.headBytes <= end {
            guard let head = buffer.withUnsafeBytes({ StateFileFrame.DecodedFrameHeader($0, at: position) })
            else {
                if isAtEnd { break }
                needed = StateFileFrame.headBytes
                return .needsMore
            }
            guard couldStartMissingOrLaterRecord(head) else {
                position += StateFileFrame.alignment
                continue
            }
            if position + head.frameBytes > buffer.count, !isAtEnd {
                needed = head.frameBytes
                return .needsMore
            }
            if case .corrupt(let frame, let offset)? = checkFrameForProofOfCorruption(head) {
                return .corrupt(frame, offset: offset)
            }
        }
        return .torn(deadEnd: deadEnd)
    }

    /// Returns whether the frame header `head` could start the log record numbered `missing`, or a later record. A reused log
    /// file contains old data, and this cheap test skips most of that data without computing a checksum.
    private func couldStartMissingOrLaterRecord(_ head: StateFileFrame.DecodedFrameHeader) -> Bool {
        head.isPlausible && head.sequence >= missing
            && head.sequence - missing <= UInt64(end / StateFileFrame.headBytes)
            && start + position + head.frameBytes <= end
    }

    private mutating func checkFrameForProofOfCorruption(_ head: StateFileFrame.DecodedFrameHeader)
        -> TailDiagnosis?
    {
        let parsed = buffer.withUnsafeBytes {
            StateFileFrame.parse($0, at: position, seed: seed, sequence: nil)
        }
        guard case .frame(let frame, let index) = parsed else {
            position += StateFileFrame.alignment
            return nil
        }
        if let durable = head.lastDurableSequence, durable >= missing {
            return .corrupt(frame, offset: start + position)
        }
        position = index
        deadEnd = start + index
        return nil
    }
}
