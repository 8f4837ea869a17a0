// Raft snapshots, and the records and state that a replica stores on disk.

import Primitives

/// The state machine and the client sessions at one entry. `state` is opaque to Raft.
package struct RaftSnapshot: Hashable, Sendable {
    package var lastIncluded: RaftPosition
    package var members: RaftMembership
    var sessions: RaftSessions
    package var state: [UInt8]

    package init() {
        lastIncluded = RaftPosition()
        members = RaftMembership()
        sessions = RaftSessions()
        state = []
    }

    init(lastIncluded: RaftPosition, members: RaftMembership, sessions: RaftSessions, state: [UInt8]) {
        self.lastIncluded = lastIncluded
        self.members = members
        self.sessions = sessions
        self.state = state
    }

    static let version: UInt8 = 1

    func encoded() -> [UInt8] {
        var out = CompactWriter()
        out.byte(RaftSnapshot.version)
        lastIncluded.encode(into: &out)
        members.encode(into: &out)
        out.unsigned(UInt64(sessions.rows.count))
        for row in sessions.rows {
            out.fixedUInt64(row.node.number)
            for number in [row.incarnation, row.settled, UInt64(row.answers.count)] { out.unsigned(number) }
            for answer in row.answers {
                out.unsigned(UInt64(answer.count))
                out.bytes += answer
            }
        }
        out.bytes += state
        return out.bytes
    }

    init(encoded bytes: [UInt8]) throws(CompactError) {
        var reader = CompactReader(bytes)
        let version = try reader.byte()
        guard version == RaftSnapshot.version else { throw .unknown(what: "version", value: UInt64(version)) }
        lastIncluded = try RaftPosition(from: &reader)
        members = try RaftMembership(from: &reader)
        sessions = RaftSessions()
        for _ in 0..<(try reader.count(of: "sessions", least: 11)) {
            let node = try RaftNodeID(from: &reader)
            guard sessions.rows.last.map({ $0.node < node }) ?? true else {
                throw .notCanonical(at: reader.offset)
            }
            let incarnation = try reader.unsigned()
            let settled = try reader.readLogIndex()
            var answers: [[UInt8]] = []
            for _ in 0..<(try reader.count(of: "answers")) {
                answers.append(try reader.readBytes(try reader.count(of: "bytes")))
            }
            sessions.rows.append(
                .init(node: node, incarnation: incarnation, settled: settled, answers: answers))
        }
        state = try reader.readBytes(reader.remaining)
    }
}

/// A record on a replica's disk.
package enum RaftRecord: Hashable, Sendable {
    /// Replaces the entry at `index`, and drops all later ones.
    case entry(index: UInt64, RaftEntry)
    case hardState(HardState)
    /// Starts an empty log after this position. Written when a new group forms, or when a witness records a later position.
    case begin(RaftPosition, RaftMembership)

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
            out.unsigned(index)
            entry.encode(into: &out)
        case .hardState(let hardState): hardState.encode(into: &out)
        case .begin(let position, let members):
            position.encode(into: &out)
            members.encode(into: &out)
        }
        return out.bytes
    }

    init(type: UInt8, _ bytes: [UInt8]) throws(CompactError) {
        var reader = CompactReader(bytes)
        switch type {
        case 1: self = .entry(index: try reader.readLogIndex(), try RaftEntry(from: &reader))
        case 2: self = .hardState(try HardState(from: &reader))
        case 3: self = .begin(try RaftPosition(from: &reader), try RaftMembership(from: &reader))
        default: throw .unknown(what: "record", value: UInt64(type))
        }
        try reader.requireEnd()
    }
}

extension HardState {
    func encode(into out: inout CompactWriter) {
        out.unsigned(currentTerm)
        out.unsigned(incarnation)
        out.fixedUInt64(group)
        out.byte(votedFor == nil ? 0 : 1)
        if let votedFor { out.fixedUInt64(votedFor.number) }
    }

    init(from reader: inout CompactReader) throws(CompactError) {
        currentTerm = try reader.unsigned()
        incarnation = try reader.unsigned()
        group = try reader.fixedUInt64()
        votedFor = try reader.readFlags(1) == 1 ? try RaftNodeID(from: &reader) : nil
    }
}

/// A replica's state on disk: its hard state, a snapshot, and the entries after that, applied or not.
package struct PersistentState: Hashable, Sendable {
    package var hardState = HardState()
    package var snapshot = RaftSnapshot()
    package var entries: [RaftEntry] = []

    package init() {}

    func encoded() -> [UInt8] {
        var out = CompactWriter()
        hardState.encode(into: &out)
        let bytes = snapshot.encoded()
        out.unsigned(UInt64(bytes.count))
        out.bytes += bytes
        for entry in entries { entry.encode(into: &out) }
        return out.bytes
    }

    init(encoded bytes: [UInt8]) throws(CompactError) {
        var reader = CompactReader(bytes)
        hardState = try HardState(from: &reader)
        snapshot = try RaftSnapshot(encoded: try reader.readBytes(try reader.count(of: "bytes")))
        while reader.remaining > 0 { entries.append(try RaftEntry(from: &reader)) }
    }

    /// Returns whether `record` would replace an entry of a later term. Used only by the test defect `recoversByTerm`.
    func hasLaterTerm(than record: RaftRecord) -> Bool {
        guard case .entry(let index, let entry) = record, index > snapshot.lastIncluded.index else {
            return false
        }
        let offset = Int(index - snapshot.lastIncluded.index - 1)
        return offset < entries.count && entries[offset].term > entry.term
    }

    /// Replays the next record of the log file. Returns false if entries are missing before it.
    mutating func replay(_ record: RaftRecord) -> Bool {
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
