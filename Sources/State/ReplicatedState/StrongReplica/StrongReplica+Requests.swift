// Forwards clients' requests to the leader, runs them there, and returns the answers.

import Primitives

extension StrongReplica {
    // MARK: Submitting client requests

    /// Submits the client requests queued since the last turn: the writes as batched requests to the leader, and the reads as one
    /// Raft read.
    mutating func submitClientRequests(at now: Now) {
        let askings: [RaftClientRequest] = holdOrReleaseRequests(server.takeRaftRequests(), at: now)
        guard !askings.isEmpty, !rejectRequestsIfProblemIsPermanent(askings, at: now) else { return }
        var callers: [ClientID] = []
        var readers: [ClientID] = []
        var calls: [ForwardedCalls] = []
        var bytes = 0
        for asking in askings {
            switch asking {
            case .read(let client): readers.append(client)
            case .calls(let client, let asked):
                let size = asked.calls.reduce(16) { $0 + $1.approximateSize }
                if bytes + size > Limits.groupRequestBytesMaximum, !calls.isEmpty {
                    submitToLeader(calls, from: callers)
                    calls = []
                    callers = []
                    bytes = 0
                }
                callers.append(client)
                calls.append(asked)
                bytes += size
            }
        }
        if !calls.isEmpty { submitToLeader(calls, from: callers) }
        guard !readers.isEmpty else { return }
        lastRead += 1
        reading[lastRead] = readers
        core?.queueLinearizableRead(lastRead)
    }

    private mutating func submitToLeader(_ calls: [ForwardedCalls], from callers: [ClientID]) {
        let request = ForwardedCallsRequest(seen: appliedIndex, calls: calls).encoded()
        if let number = core?.submitRequest(request) { asked[number] = callers }
    }

    /// Delivers the answers to a request whose changes are committed and applied to the keyspace.
    mutating func deliverAnswersToClients(forRequest number: UInt64, _ answer: [UInt8], at now: Now) {
        if number == endsKeys { endsKeys = nil }
        guard let callers = asked.removeValue(forKey: number) else { return }
        let answers = (try? ForwardedCallsRequest.decodeAnswers(answer)) ?? []
        let time = clock.leaderAlignedTime(at: now)
        for (offset, caller) in callers.enumerated() {
            // If the leader's answer for this client is missing, substitute an answer without replies. The server then normally
            // disconnects the client.
            let answer =
                offset < answers.count ? answers[offset] : ForwardedCallsReply(database: 0, replies: [])
            server.deliverOrDeferLeaderReply(to: caller, reply: answer, now: time)
        }
    }

    mutating func runReadyReads(_ ids: [UInt64], at now: Now) {
        guard !hasDiverged else {
            lateReads += ids
            return
        }
        for id in ids {
            if let readers = reading.removeValue(forKey: id) {
                server.runPendingReads(readers, now: clock.leaderAlignedTime(at: now))
            }
        }
    }

    // MARK: Running requests on the leader

    /// Runs a request on the keyspace and proposes its result, or queues it while a snapshot or reload is pending.
    mutating func runOrQueueRequest(_ tag: RaftRequestID, _ payload: [UInt8], at now: Now) {
        // Skip the request if this replica has lost the leadership, because it couldn't replicate the result.
        guard core?.isLeader == true else { return }
        guard !isSaveWanted, !isSnapshotWanted, !hasDiverged, waiting.isEmpty else {
            return waiting.append((tag, payload))
        }
        runRequest(tag, payload, at: now)
    }

    mutating func runRequest(_ tag: RaftRequestID, _ payload: [UInt8], at now: Now) {
        let time = clock.leaderAlignedTime(at: now)
        clock.recordLeaderTime(time.wall, at: now)
        // Advance `appliedIndex` now to the index that this request's log entry will get. Clients that are served in the meantime
        // already see the request's changes.
        appliedIndex = (core?.lastPosition.index ?? appliedIndex) + 1
        server.keyspace.large.isUnderstood = allMembersReadSummaries
        var answers: [ForwardedCallsReply] = []
        updatePeerCapabilities()
        if let request = try? ForwardedCallsRequest(encoded: payload) {
            // Find the keys that changed after the last log entry that the sending replica had applied. If those keys can't be
            // determined, `changed` is nil, and every transaction with a WATCH fails.
            let changed = request.hasWatchedKeys ? core?.keys(changedAfter: request.seen) : []
            for asked in request.calls {
                answers.append(
                    server.executeForwardedCalls(asked, now: time) { keys in
                        changed.map { changed in keys.contains { changed.contains($0) } } ?? true
                    })
            }
            if request.calls.isEmpty { server.expireKeysAsLeader(now: time) }
        }
        proposeChangesAndAnswers(forRequest: tag, answers, at: time.wall)
    }

    private mutating func proposeChangesAndAnswers(
        forRequest tag: RaftRequestID, _ answers: [ForwardedCallsReply], at time: WallTime
    ) {
        recordIndexIfLargeChange(in: server.keyspace.mutations, at: appliedIndex)
        let changes = TimedMutationBatch(time: time, mutations: server.takeMutations()).encoded()
        var answer = ForwardedCallsRequest.encodeLeaderReplies(answers)
        guard changes.count + answer.count <= Limits.groupEntryBytesMaximum else {
            // The oversized changes were applied locally but can't be replicated, so the keyspace must be reloaded.
            hasDiverged = true
            let text =
                "ERR the request changes or returns more than \(Limits.groupEntryBytesMaximum) bytes: split"
                + " it into several requests"
            let refusals = answers.map { answer in
                ForwardedCallsReply(
                    database: answer.database, replies: answer.replies.map { _ in Array("-\(text)\r\n".utf8) }
                )
            }
            answer = ForwardedCallsRequest.encodeLeaderReplies(refusals)
            core?.proposeEntry(tag, changes: [], answer: answer)
            return
        }
        core?.proposeEntry(tag, changes: changes, answer: answer)
    }

    // MARK: Key expiry

    /// Submits a request that removes expired keys, if this replica is the leader and a key is due.
    mutating func expireKeysIfDue(at now: Now) {
        guard endsKeys == nil, let time = nextExpiryDeadline(at: now), time <= now.monotonic else { return }
        let request = ForwardedCallsRequest(seen: appliedIndex, calls: []).encoded()
        endsKeys = core?.submitRequest(request)
    }

    mutating func nextExpiryDeadline(at now: Now) -> MonotonicTime? {
        guard core?.isLeader == true, endsKeys == nil, let end = server.keyspace.nextExpiry else {
            return nil
        }
        // A key expires one millisecond after its expiry time.
        let left = UInt64(clamping: end &+ 1 &- clock.leaderAlignedTime(at: now).wall.milliseconds)
        return now.monotonic + .milliseconds(min(left, UInt64(Limits.stateExpiryCheckInterval.milliseconds)))
    }
}

extension ForwardedCalls.Call {
    /// The approximate size of the encoded call, in bytes.
    var approximateSize: Int {
        (transaction ?? []).reduce(words.reduce(16) { $0 + $1.count + 4 }) { sum, words in
            words.reduce(sum + 16) { $0 + $1.count + 4 }
        }
    }
}

extension RaftCore {
    /// Returns the keys changed by the entries after `index`, or nil if they can't be determined or all keys have changed.
    func keys(changedAfter index: UInt64) -> Set<ByteString>? {
        guard term(at: index) != nil || index == 0 else { return nil }
        var keys: Set<ByteString> = []
        for entry in entries(after: index) {
            guard case .changes(_, let bytes, _) = entry.content, !bytes.isEmpty else { continue }
            guard let changes = try? TimedMutationBatch(encoded: bytes) else { return nil }
            for mutation in changes.mutations where !mutation.changesConsumerGroup {
                guard let key = mutation.key else { return nil }
                keys.insert(key)
            }
        }
        return keys
    }
}
