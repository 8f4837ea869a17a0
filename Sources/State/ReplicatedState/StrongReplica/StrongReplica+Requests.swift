// Forwards clients' requests to the leader, runs them there, and returns the answers.

import Primitives

extension StrongReplica {
    // MARK: Asking

    /// All that clients have asked since the last turn: one request for the leader, and one read.
    mutating func ask(at now: Now) {
        let askings: [GroupAsking] = passing(server.takeAskings(), at: now)
        guard !askings.isEmpty, !refuseInVain(askings, at: now) else { return }
        var callers: [ClientID] = []
        var readers: [ClientID] = []
        var calls: [GroupCalls] = []
        var bytes = 0
        for asking in askings {
            switch asking {
            case .read(let client): readers.append(client)
            case .calls(let client, let asked):
                let size = asked.calls.reduce(16) { $0 + $1.bytes }
                if bytes + size > Limits.groupRequestBytesMaximum, !calls.isEmpty {
                    submit(calls, callers)
                    calls = []
                    callers = []
                    bytes = 0
                }
                callers.append(client)
                calls.append(asked)
                bytes += size
            }
        }
        if !calls.isEmpty { submit(calls, callers) }
        guard !readers.isEmpty else { return }
        lastRead += 1
        reading[lastRead] = readers
        core?.read(lastRead)
    }

    private mutating func submit(_ calls: [GroupCalls], _ callers: [ClientID]) {
        let request = GroupRequest(seen: position, calls: calls).encoded()
        if let number = core?.submit(request) { asked[number] = callers }
    }

    /// The group has agreed to what a request did, and it is in the keyspace.
    mutating func answered(_ number: UInt64, _ answer: [UInt8], at now: Now) {
        if number == endsKeys { endsKeys = nil }
        guard let callers = asked.removeValue(forKey: number) else { return }
        let answers = (try? GroupRequest.answers(answer)) ?? []
        let time = clock.now(now)
        for (offset, caller) in callers.enumerated() {
            // An empty answer is one that can't be right.
            let answer = offset < answers.count ? answers[offset] : GroupAnswer(database: 0, replies: [])
            server.answer(caller, answer, now: time)
        }
    }

    mutating func readable(_ ids: [UInt64], at now: Now) {
        guard !hasDiverged else {
            lateReads += ids
            return
        }
        for id in ids {
            if let readers = reading.removeValue(forKey: id) { server.read(readers, now: clock.now(now)) }
        }
    }

    // MARK: The leader

    /// Runs a request on the keyspace, and proposes what came of it.
    mutating func execute(_ tag: RaftRequestID, _ payload: [UInt8], at now: Now) {
        // This replica may have lost the leadership since, and couldn't replicate the result.
        guard core?.isLeader == true else { return }
        guard !isSaveWanted, !isSnapshotWanted, !hasDiverged, waiting.isEmpty else {
            return waiting.append((tag, payload))
        }
        run(tag, payload, at: now)
    }

    mutating func run(_ tag: RaftRequestID, _ payload: [UInt8], at now: Now) {
        let time = clock.now(now)
        clock.hear(time.wall, at: now)
        // The index of the new entry: clients that are served meanwhile have seen it.
        position = (core?.last.index ?? position) + 1
        server.keyspace.large.isUnderstood = maySummarize
        var answers: [GroupAnswer] = []
        noteNeeds()
        if let request = try? GroupRequest(encoded: payload) {
            // Nil: it isn't known what has changed since its clients watched.
            let changed = request.isWatching ? core?.keys(changedBehind: request.seen) : []
            for asked in request.calls {
                answers.append(
                    server.execute(asked, now: time) { keys in
                        changed.map { changed in keys.contains { changed.contains($0) } } ?? true
                    })
            }
            if request.calls.isEmpty { server.endKeys(now: time) }
        }
        propose(tag, answers, at: time.wall)
    }

    private mutating func propose(_ tag: RaftRequestID, _ answers: [GroupAnswer], at time: WallTime) {
        noteSummaries(in: server.keyspace.mutations, at: position)
        let changes = GroupChanges(time: time, mutations: server.takeMutations()).encoded()
        var answer = GroupRequest.encoded(answers)
        guard changes.count + answer.count <= Limits.groupEntryBytesMaximum else {
            // The request has changed this keyspace and no other.
            hasDiverged = true
            let text =
                "ERR the request changes or returns more than \(Limits.groupEntryBytesMaximum) bytes: split"
                + " it into several requests"
            let refusals = answers.map { answer in
                GroupAnswer(
                    database: answer.database, replies: answer.replies.map { _ in Array("-\(text)\r\n".utf8) }
                )
            }
            answer = GroupRequest.encoded(refusals)
            core?.propose(tag, changes: [], answer: answer)
            return
        }
        core?.propose(tag, changes: changes, answer: answer)
    }

    // MARK: Keys that end

    /// Expires due keys, if this replica leads.
    mutating func endKeys(at now: Now) {
        guard endsKeys == nil, let time = nextEnd(at: now), time <= now.monotonic else { return }
        let request = GroupRequest(seen: position, calls: []).encoded()
        endsKeys = core?.submit(request)
    }

    mutating func nextEnd(at now: Now) -> MonotonicTime? {
        guard core?.isLeader == true, endsKeys == nil, let end = server.keyspace.nextExpiry else {
            return nil
        }
        // A key is gone in the millisecond after its last.
        let left = UInt64(clamping: end &+ 1 &- clock.now(now).wall.milliseconds)
        return now.monotonic + .milliseconds(min(left, UInt64(Limits.stateExpiryCheckInterval.milliseconds)))
    }
}

extension GroupCalls.Call {
    /// The approximate size.
    var bytes: Int {
        (transaction ?? []).reduce(words.reduce(16) { $0 + $1.count + 4 }) { sum, words in
            words.reduce(sum + 16) { $0 + $1.count + 4 }
        }
    }
}

extension RaftCore {
    /// The keys that entries behind `index` have changed; nil: not all of them are known, or each key has.
    func keys(changedBehind index: UInt64) -> Set<ByteString>? {
        guard term(at: index) != nil || index == 0 else { return nil }
        var keys: Set<ByteString> = []
        for entry in entries(after: index) {
            guard case .changes(_, let bytes, _) = entry.content, !bytes.isEmpty else { continue }
            guard let changes = try? GroupChanges(encoded: bytes) else { return nil }
            for mutation in changes.mutations where !mutation.isOfConsumerGroup {
                guard let key = mutation.key else { return nil }
                keys.insert(key)
            }
        }
        return keys
    }
}
