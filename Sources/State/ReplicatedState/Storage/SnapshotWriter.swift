import Primitives

/// Writes one snapshot to a temporary file, and renames it once it is fully durable.
struct SnapshotWriter {
    enum Outcome: Equatable {
        case goesOn
        case done(through: UInt64, bytes: Int)
        /// The disk is full. The partly written file must be removed.
        case failed(DiskFailure)
        case crash(DiskFailure)
    }

    let through: UInt64
    private let seed: UInt32
    private var unwritten: [UInt8]
    private var offset = 0
    private var chunks: UInt64 = 0
    private var unsyncedBytes = 0
    private var flight: [DiskOperation] = []
    private var flightBytes = 0
    /// The sequence number that the log had reached when the snapshot's final chunk was added; nil until then. The snapshot may
    /// include changes up to that log record, so the snapshot is completed only once that record is durable.
    private(set) var barrier: UInt64?
    private var isLast = false

    init(group: StateGroupID, through: UInt64) {
        self.through = through
        let header = StateFileHeader(kind: .snapshot, group: group, sequence: through)
        seed = header.seed
        unwritten = header.encoded()
    }

    var hasRoom: Bool {
        barrier == nil && unwritten.count + flightBytes < Limits.stateSnapshotUnwrittenBytesMaximum
    }

    mutating func append(_ chunk: [UInt8]) {
        StateFileFrame(sequence: chunks, type: StateFileFrame.chunkType, payload: chunk)
            .append(to: &unwritten, seed: seed)
        chunks += 1
    }

    mutating func endChunks(lastRecord last: UInt64) { barrier = last }

    /// Starts the next disk job for the snapshot and returns its operations, or returns nil if no job can start yet.
    ///
    /// - Parameter durable: the number of the log's last durable record, or nil if the log has no open segment file.
    mutating func startNextDiskJob(lastDurableRecord durable: UInt64?) -> [DiskOperation]? {
        guard flight.isEmpty else { return nil }
        let file = StateFileName.unfinishedSnapshot.name
        if unwritten.isEmpty {
            guard let barrier, let durable, durable >= barrier else { return nil }
            isLast = true
            StateFileFrame(sequence: chunks, type: StateFileFrame.endType, payload: [])
                .append(to: &unwritten, seed: seed)
        }
        if offset == 0 { flight.append(.remove(file: file)) }
        flight.append(.write(file: file, offset: offset, unwritten))
        flightBytes = unwritten.count
        unsyncedBytes += flightBytes
        unwritten = []
        // Sync in small steps, so that the log's sync never waits behind a large one.
        if isLast || unsyncedBytes >= Limits.stateSnapshotUnwrittenBytesMaximum {
            flight.append(.sync(file: file))
            unsyncedBytes = 0
        }
        if isLast {
            flight += [.rename(from: file, to: StateFileName.snapshot(through).name), .syncDirectory]
        }
        return flight
    }

    mutating func handleJobOutcome(_ outcome: DiskJobOutcome) -> Outcome {
        defer {
            flight = []
            flightBytes = 0
        }
        guard let failure = outcome.failure else {
            offset += flightBytes
            return isLast ? .done(through: through, bytes: offset) : .goesOn
        }
        switch flight.dropFirst(outcome.answers.count).first {
        // If the directory sync fails, it is unknown whether the rename is durable. The next start finds out.
        case .syncDirectory?: return .crash(failure)
        case .list?, .read?, .write?, .preallocate?, .sync?, .rename?, .remove?, nil:
            return failure.kind == .noSpace ? .failed(failure) : .crash(failure)
        }
    }
}
