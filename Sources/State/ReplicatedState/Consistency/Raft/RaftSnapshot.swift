// Raft snapshots, and the records and state that a replica stores on disk.

import Primitives

/// The state machine and the client sessions at one entry. `state` is opaque to Raft.
package struct RaftSnapshot: Hashable, Sendable {
    package var lastIncluded: RaftLogPosition
    package var members: RaftMembership
    var sessions: RaftClientSessions
    package var state: [UInt8]

    package init() {
        lastIncluded = RaftLogPosition()
        members = RaftMembership()
        sessions = RaftClientSessions()
        state = []
    }

    init(lastIncluded: RaftLogPosition, members: RaftMembership, sessions: RaftClientSessions, state: [UInt8])
    {
        self.lastIncluded = lastIncluded
        self.members = members
        self.sessions = sessions
        self.state = state
    }

    static let version: UInt8 = 1

    func encoded() -> [UInt8] {
        var out = CompactWriter()
        out.writeByte(RaftSnapshot.version)
        lastIncluded.encode(into: &out)
        members.encode(into: &out)
        out.writeVarint(UInt64(sessions.rows.count))
        for row in sessions.rows {
            out.writeFixedUInt64(row.node.number)
            for number in [row.incarnation, row.settled, UInt64(row.answers.count)] {
                out.writeVarint(number)
            }
            for answer in row.answers {
                out.writeVarint(UInt64(answer.count))
                out.bytes += answer
            }
        }
        out.bytes += state
        return out.bytes
    }

    init(encoded bytes: [UInt8]) throws(CompactDecodingError) {
        var reader = CompactReader(bytes)
        let version = try reader.readByte()
        guard version == RaftSnapshot.version else { throw .unknown(what: "version", value: UInt64(version)) }
        lastIncluded = try RaftLogPosition(from: &reader)
        members = try RaftMembership(from: &reader)
        sessions = RaftClientSessions()
        for _ in 0..<(try reader.readItemCount(of: "sessions", minimumItemSize: 11)) {
            let node = try RaftNodeID(from: &reader)
            guard sessions.rows.last.map({ $0.node < node }) ?? true else {
                throw .notCanonical(at: reader.offset)
            }
            let incarnation = try reader.readVarint()
            let settled = try reader.readLogIndex()
            var answers: [[UInt8]] = []
            for _ in 0..<(try reader.readItemCount(of: "answers")) {
                answers.append(try reader.readBytes(try reader.readItemCount(of: "bytes")))
            }
            sessions.rows.append(
                .init(node: node, incarnation: incarnation, settled: settled, answers: answers))
        }
        state = try reader.readBytes(reader.remaining)
    }
}

/// A record on a replica's disk.
package enum RaftDiskRecord: Hashable, Sendable {
    /// Replaces the entry at `index`, and drops all later ones.
    case entry(index: UInt64, RaftEntry)
    case hardState(RaftHardState)
    /// Starts an empty log after the given position. Written when a new Raft group forms. Also written when a witness, a replica
    /// that votes but stores no data, advances to a later position.
    case begin(RaftLogPosition, RaftMembership)

    var type: UInt8 {
        switch self {
        case .entry: 1
        case .hardState: 2
        case .begin: 3
        }
    }

    func encoded() -> [UInt8] {
        var out = CompactWriter()
        switch self {
        case .entry(let index, let entry):
            out.writeVarint(index)
            entry.encode(into: &out)
        case .hardState(let hardState): hardState.encode(into: &out)
        case .begin(let position, let members):
            position.encode(into: &out)
            members.encode(into: &out)
        }
        return out.bytes
    }

    init(type: UInt8, _ bytes: [UInt8]) throws(CompactDecodingError) {
        var reader = CompactReader(bytes)
        switch type {
        case 1: self = .entry(index: try reader.readLogIndex(), try RaftEntry(from: &reader))
        case 2: self = .hardState(try RaftHardState(from: &reader))
        case 3: self = .begin(try RaftLogPosition(from: &reader), try RaftMembership(from: &reader))
        default: throw .unknown(what: "record", value: UInt64(type))
        }
        try reader.requireEnd()
    }
}

extension RaftHardState {
    func encode(into out: inout CompactWriter) {
        out.writeVarint(currentTerm)
        out.writeVarint(incarnation)
        out.writeFixedUInt64(group)
        out.writeByte(votedFor == nil ? 0 : 1)
        if let votedFor { out.writeFixedUInt64(votedFor.number) }
    }

    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        currentTerm = try reader.readVarint()
        incarnation = try reader.readVarint()
        group = try reader.readFixedUInt64()
        votedFor = try reader.readFlags(bitCount: 1) == 1 ? try RaftNodeID(from: &reader) : nil
    }
}

/// The Raft state that a replica stores on disk: `hardState`, a snapshot, and the log entries that follow the snapshot. The
/// entries needn't have been applied yet.
package struct RaftPersistentState: Hashable, Sendable {
    package var hardState = RaftHardState()
    package var snapshot = RaftSnapshot()
    package var entries: [RaftEntry] = []

    package init() {}

    func encoded() -> [UInt8] {
        var out = CompactWriter()
        hardState.encode(into: &out)
        let bytes = snapshot.encoded()
        out.writeVarint(UInt64(bytes.count))
        out.bytes += bytes
        for entry in entries { entry.encode(into: &out) }
        return out.bytes
    }

    init(encoded bytes: [UInt8]) throws(CompactDecodingError) {
        var reader = CompactReader(bytes)
        hardState = try RaftHardState(from: &reader)
        snapshot = try RaftSnapshot(encoded: try reader.readBytes(try reader.readItemCount(of: "bytes")))
        while reader.remaining > 0 { entries.append(try RaftEntry(from: &reader)) }
    }

    /// Returns whether `record` would replace a log entry of a later term. Used only by `recoversByTerm`, a bug that tests inject
    /// on purpose.
    func wouldOverwriteLaterTermEntry(_ record: RaftDiskRecord) -> Bool {
        guard case .entry(let index, let entry) = record, index > snapshot.lastIncluded.index else {
            return false
        }
        let offset = Int(index - snapshot.lastIncluded.index - 1)
        return offset < entries.count && entries[offset].term > entry.term
    }

    /// Replays the next record of the log file. Returns false if entries are missing before it.
    mutating func replay(_ record: RaftDiskRecord) -> Bool {
        switch record {
        case .hardState(let hardState): self.hardState = hardState
        case .begin(let position, let members):
            snapshot = RaftSnapshot(
                lastIncluded: position, members: members, sessions: snapshot.sessions, state: snapshot.state)
            entries = []
        case .entry(let index, let entry):
            // Skip an entry that the snapshot already includes.
            guard index > snapshot.lastIncluded.index else { break }
            let offset = Int(index - snapshot.lastIncluded.index - 1)
            guard offset <= entries.count else { return false }
            entries.removeLast(entries.count - offset)
            entries.append(entry)
        }
        return true
    }
}
