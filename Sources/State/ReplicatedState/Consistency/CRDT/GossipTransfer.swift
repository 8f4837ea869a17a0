// State transfer, for a replica that lacks changes that the delta logs no longer hold.
//
// The replica asks a peer which key ranges differ (see KeyRangeHashIndex.swift). The replica then requests an export of those
// ranges, starting at a byte offset, and the peer answers with a limited number of pieces (a window). After a second without
// progress, the replica assumes that a message was lost, and repeats the request. The imported state is merged in one step once
// it is complete.

import Primitives

struct IncomingStateTransfer: Sendable {
    let session: UInt64
    var comparison: KeyRangeComparison
    @Boxed var state = StateStreamDecoder()
    /// The number of contiguous bytes received so far.
    var offset: UInt64 = 0
    var asked: UInt64 = 0
    var progressAtTick: UInt64?
    var idleTicks = 0
    var waiting: [GossipMessage.StateTransferChunk] = []

    var progress: UInt64 { comparison.round &+ offset }
}

struct OutgoingStateTransfer: Sendable {
    let session: UInt64
    let ranges: KeyRangeHashIndex
    var taken: Set<KeyHashRange> = []
    /// The export of the selected key ranges, which is created at the first request for the stream.
    var export: StateStreamEncoder?
    /// The unacknowledged pieces, which may have to be sent again. The first begins at `offset`.
    var pieces: [[UInt8]] = []
    var offset: UInt64 = 0
    var isFinished = false
    var idleTicks = 0
}

extension StateGossip {
    static let windowPieces = 16
    private static let pieceBytes = Limits.gossipMessageBytesMaximum - GossipMessage.overhead

    /// Handles a peer's report that the peer's log lacks changes written by the replica `origin`. If this replica needs those
    /// changes, starts fetching the peer's state instead.
    mutating func handlePeerMissingDeltas(
        of origin: ReplicaID, peerIndex index: Int, _ store: ReplicatedStore, _ now: Now,
        _ effects: inout [Effect]
    ) {
        if store.hasFinalChanges(ofDepartedReplica: origin) {
            // The replica `origin` has left, and this replica has all of its changes, although the version vector may omit them.
            // Acknowledge the changes. Otherwise the peer would report each second that its log lacks them, and would never
            // report the other gaps in its log.
            var all = VersionVector()
            all[origin] = CompactChangeID.counterMaximum
            return send(.acknowledgement(all, nil), index, &effects)
        }
        startStateTransfer(index, store, now, &effects)
    }

    /// Starts a state transfer from the peer, unless a transfer is already running.
    mutating func startStateTransfer(
        _ index: Int, _ store: ReplicatedStore, _ now: Now, _ effects: inout [Effect]
    ) {
        guard !peers.contains(where: { $0.fetch != nil }) else { return }
        sessions &+= 1
        // Include the time in the session id, so that sessions from before a restart aren't mistaken for this one.
        var name = StableHash()
        name.combine(now.monotonic.nanoseconds)
        name.combine(sessions)
        let fetch = IncomingStateTransfer(
            session: name.value, comparison: KeyRangeComparison(KeyRangeHashIndex(store)))
        peers[index].fetch = fetch
        sendTransferRequest(fetch, index, &effects)
    }

    /// Sends the transfer's next request, or repeats the last one.
    private mutating func sendTransferRequest(
        _ fetch: IncomingStateTransfer, _ index: Int, _ effects: inout [Effect]
    ) {
        if fetch.comparison.isFinished {
            send(.stateWanted(session: fetch.session, offset: fetch.offset), index, &effects)
        } else {
            let round = fetch.comparison.round
            let asked = fetch.comparison.asked
            send(.rangesAsked(session: fetch.session, round: round, asked), index, &effects)
        }
    }

    mutating func handleTransferTimer(_ index: Int, _ effects: inout [Effect]) {
        if var serve = peers[index].serve {
            serve.idleTicks += 1
            peers[index].serve = serve.idleTicks > 10 ? nil : serve
        }
        guard var fetch = peers[index].fetch else { return }
        peers[index].fetch = nil
        if fetch.progressAtTick == fetch.progress {
            fetch.idleTicks += 1
            if fetch.idleTicks > 5 { return }
            fetch.asked = fetch.offset
            sendTransferRequest(fetch, index, &effects)
        } else {
            fetch.idleTicks = 0
        }
        fetch.progressAtTick = fetch.progress
        peers[index].fetch = fetch
    }

    mutating func answerRangeQueries(
        _ session: UInt64, _ round: UInt64, _ questions: [RangeHashQuery], _ index: Int,
        _ store: ReplicatedStore, _ effects: inout [Effect]
    ) {
        if peers[index].serve?.session != session, round == 1 {
            peers[index].serve = OutgoingStateTransfer(session: session, ranges: KeyRangeHashIndex(store))
        }
        guard var serve = peers[index].serve, serve.session == session, serve.export == nil else { return }
        peers[index].serve = nil
        serve.idleTicks = 0
        var answers: [RangeHashReply] = []
        for question in questions {
            let answer = serve.ranges.reply(to: question)
            if answer == .taken { serve.taken.insert(question.range) }
            answers.append(answer)
        }
        // Drop the transfer if the peer has selected more key ranges than a correct peer can. A correct peer stops splitting
        // ranges at `reconciledRangesMaximum`, and selects at most 16 subranges of each range that it has asked about.
        guard serve.taken.count <= Limits.reconciledRangesMaximum * 17 else { return }
        peers[index].serve = serve
        send(.rangesAnswered(session: session, round: round, answers), index, &effects)
    }

    mutating func handleRangeReplies(
        _ session: UInt64, _ round: UInt64, _ answers: [RangeHashReply], _ index: Int,
        _ effects: inout [Effect]
    ) {
        guard var fetch = peers[index].fetch, fetch.session == session else { return }
        peers[index].fetch = nil
        if fetch.comparison.applyRangeHashReplies(answers, round: round) {
            sendTransferRequest(fetch, index, &effects)
        }
        peers[index].fetch = fetch
    }

    mutating func sendStatePieces(
        _ session: UInt64, _ offset: UInt64, _ index: Int, _ effects: inout [Effect]
    ) {
        guard var serve = peers[index].serve, serve.session == session else { return }
        peers[index].serve = nil
        serve.idleTicks = 0
        while let first = serve.pieces.first, serve.offset < offset {
            serve.offset += UInt64(first.count)
            serve.pieces.removeFirst()
        }
        serve.fillSendWindow(pieceCount: StateGossip.windowPieces, pieceSize: StateGossip.pieceBytes)
        if serve.offset == offset {
            var start = offset
            for piece in serve.pieces {
                send(.statePiece(.init(session: session, offset: start, bytes: piece)), index, &effects)
                start += UInt64(piece.count)
            }
        }
        peers[index].serve = serve
    }

    mutating func handleStateChunk(
        _ piece: GossipMessage.StateTransferChunk, _ index: Int, _ store: inout ReplicatedStore, _ now: Now,
        _ effects: inout [Effect]
    ) {
        guard var fetch = peers[index].fetch, fetch.session == piece.session, piece.offset >= fetch.offset,
            !fetch.waiting.contains(where: { $0.offset == piece.offset }),
            fetch.waiting.count < StateGossip.windowPieces
        else { return }
        // Remove the transfer from the peer while it is modified, so that the growing import isn't copied.
        peers[index].fetch = nil
        fetch.waiting.append(piece)
        do throws(CompactDecodingError) {
            while let next = fetch.waiting.firstIndex(where: { $0.offset == fetch.offset }) {
                let bytes = fetch.waiting.remove(at: next).bytes
                fetch.offset += UInt64(bytes.count)
                guard fetch.state.byteCount + bytes.count <= Limits.stateImportBytesMaximum else {
                    throw .tooLarge(what: "state", count: fetch.offset)
                }
                try fetch.state.append(bytes)
            }
        } catch {
            effects.append(.refused(peers[index].id, .malformed(error)))
            return
        }
        if fetch.state.isComplete { return mergeImportedState(fetch, index, &store, now, &effects) }
        let window = UInt64(StateGossip.windowPieces * StateGossip.pieceBytes)
        if fetch.offset >= fetch.asked + window {
            fetch.asked = fetch.offset
            send(.stateWanted(session: fetch.session, offset: fetch.offset), index, &effects)
        }
        peers[index].fetch = fetch
    }

    private mutating func mergeImportedState(
        _ fetch: IncomingStateTransfer, _ index: Int, _ store: inout ReplicatedStore, _ now: Now,
        _ effects: inout [Effect]
    ) {
        do throws(DeltaApplicationError) {
            // Abandon the import if a replica was dropped from this store's replica table after the key ranges were compared.
            // That replica's index may have been reused, and would then refer to the wrong replica.
            let held = fetch.comparison.keysIdenticalAtPeer()
            guard held.own.replicas.removals == store.replicas.removals else { return }
            let (mutations, doubtful) = try store.mergeImportedState(fetch.state, unchanged: held, at: now)
            effects.append(.reconciled)
            effects += doubtful.map { .kept($0) }
            emitEffectsAfterMergingDeltas(mutations, &store, now, &effects)
        } catch {
            effects.append(.refused(peers[index].id, .join(error)))
            return
        }
        let digest = makeDigest(of: store)
        for peer in peers.indices { sendDigest(digest, wantsAnswer: true, peer, now, &effects) }
    }
}

extension OutgoingStateTransfer {
    /// Encodes further pieces of the export, until `count` pieces await acknowledgement or the export ends.
    fileprivate mutating func fillSendWindow(pieceCount count: Int, pieceSize bytes: Int) {
        var export = export ?? StateStreamEncoder(ranges.store, keys: taken.flatMap { ranges.keys(in: $0) })
        while pieces.count < count, !isFinished {
            if let piece = export.nextChunk(maximumSize: bytes) {
                pieces.append(piece)
            } else {
                isFinished = true
            }
        }
        self.export = export
    }
}
