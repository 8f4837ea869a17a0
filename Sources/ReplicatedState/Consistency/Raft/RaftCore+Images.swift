// The whole state, for a replica that lacks what the log has no more.
//
// Theory of operation
//
//   The leader asks its owner for the committed state once, keeps it until all that need it have it, and keeps the
//   entries behind it as long. It goes out piece by piece; each answer says how much is there, so that a transfer goes
//   on where it broke off, as long as the leader is the same. The receiver checks the whole, puts it on its disk
//   in the place of all that it had, and only then takes it. Meanwhile it takes no entries and doesn't stand for
//   election.

import Primitives

extension RaftCore {
    // MARK: The leader

    /// - Parameter state: the owner's, with all that was committed and nothing else.
    package mutating func give(state: [UInt8]) {
        guard leading != nil, let term = log.term(at: commit) else { return }
        let last = RaftPosition(index: commit, term: term)
        let image = RaftImage(
            last: last, members: log.members(at: commit),
            sessions: mutant == .dropsSessions ? RaftSessions() : sessions, state: state)
        let bytes = image.encoded()
        let id = RaftImageID(last: last, bytes: UInt64(bytes.count), checksum: CRC32C.checksum(bytes))
        leading?.image = (id, bytes)
        leading?.isImageAsked = false
    }

    mutating func sendPiece(to place: Int) {
        guard let leading, case .imaging(let offset) = leading.peers[place].mode,
            !leading.peers[place].isAsked
        else { return }
        guard let (id, bytes) = leading.image else {
            guard !leading.isImageAsked else { return }
            self.leading?.isImageAsked = true
            return emit(.imageWanted)
        }
        self.leading?.peers[place].isAsked = true
        self.leading?.peers[place].askedBytes = 0
        let start = min(Int(offset), bytes.count)
        let end = min(bytes.count, start + configuration.batchBytes)
        let piece = RaftMessage.Piece(
            image: id, offset: UInt64(start), round: leading.round, bytes: Array(bytes[start..<end]))
        send(.piece(piece), to: leading.peers[place].id)
    }

    mutating func take(
        _ image: RaftImageID, offset: UInt64, from: RaftNodeID, at now: MonotonicTime
    ) {
        guard let place = leading?.place(of: from) else { return }
        leading?.peers[place].heardAt = now
        guard case .imaging(let before) = leading?.peers[place].mode, leading?.image?.id == image else {
            return
        }
        if mutant == .renewsImages, offset < image.bytes {
            leading?.image = nil
            leading?.peers[place].mode = .imaging(offset: 0)
        } else {
            leading?.peers[place].mode = .imaging(offset: offset)
        }
        // The last piece is said again with the next beat, until the image is on the disk.
        leading?.peers[place].isAsked = offset == before || offset == image.bytes
    }

    /// The owner's snapshot stands for all up to `index`.
    package mutating func compact(through index: UInt64, keepsEntries: Bool = true) {
        var index = min(index, commit)
        let largest = log.start(ofLast: configuration.bytesKept, through: index)
        if keepsEntries { index = max(index - min(index, configuration.entriesKept), largest) }
        if let image = leading?.image { index = min(index, image.id.last.index) }
        log.compact(through: index)
    }

    /// What the disk is to remember in the place of all records so far: also what isn't committed yet.
    ///
    /// - Parameter state: the owner's, with all that was committed and nothing else.
    package func memory(state: [UInt8]) -> RaftMemory {
        var memory = RaftMemory()
        memory.promise = promise
        // A witness commits nothing, and has a position.
        let index = max(commit, log.base.index)
        memory.image = RaftImage(
            last: RaftPosition(index: index, term: log.term(at: index) ?? 0), members: log.members(at: index),
            sessions: sessions, state: state)
        if mutant != .savesCommitted { memory.entries = uncommitted }
        return memory
    }

    // MARK: The receiver

    mutating func take(_ piece: RaftMessage.Piece, from: RaftNodeID) {
        guard installing == nil, !configuration.isWitness else { return }
        let last = piece.image.last
        if last.index <= commit || log.term(at: last.index) == last.term, mutant != .installsOlder {
            arriving = nil
            advance(to: last.index)
            return acknowledge(last.index, piece.round, to: from)
        }
        if arriving?.image != piece.image { arriving = (piece.image, []) }
        if let count = arriving?.bytes.count, UInt64(count) == piece.offset { arriving?.bytes += piece.bytes }
        let offset = UInt64(arriving?.bytes.count ?? 0)
        if offset == piece.image.bytes { complete() }
        send(.pieceTaken(piece.image, offset: offset), to: from, after: promisedAt)
    }

    private mutating func complete() {
        guard let (id, bytes) = arriving else { return }
        arriving = nil
        guard CRC32C.checksum(bytes) == id.checksum, let image = try? RaftImage(encoded: bytes),
            image.last == id.last
        else { return emit(.fault("an image that isn't what it says")) }
        installing = image
        candidacy = nil
        emit(.install(image))
    }

    /// The image is on the disk, and in the owner's state.
    package mutating func installed(at now: MonotonicTime) {
        guard let image = installing else { return }
        installing = nil
        if mutant != .keepsConflict || log.last.index <= image.last.index {
            begin(behind: image.last, mutant == .keepsOldMembers ? log.members : image.members)
        }
        commit = image.last.index
        sessions = image.sessions
        for request in requests.list {
            let tag = tag(of: request)
            if case .answered(let answer) = sessions.standing(of: tag) { finish(request.number, answer) }
        }
        releaseReads()
        if let leader { acknowledge(commit, 0, to: leader) }
    }
}
