// Recovers gossip updates that this node has missed: handles neighbours' lists of update ids, requests the missing updates, and
// tracks misbehaving neighbours.

import Primitives

extension Gossip {
    package mutating func handleMessage(
        _ message: GossipControlMessage, from link: Link, at now: MonotonicTime, effects: inout [Effect]
    ) {
        guard let position = neighbourIndex(of: link) else { return }
        countControlMessageForRateLimit(neighbourIndex: position, at: now, effects: &effects)
        switch message {
        case .have(let ids):
            for id in ids {
                recordNeighbourHasUpdate(id, neighbourIndex: position, at: now, effects: &effects)
            }
        case .want(let ids):
            // This neighbour has requested updates, so send it future updates unasked. Skip this if the maximum number of
            // neighbours already get updates that way.
            if peers[position]?.isPushedTo == false, pushedNeighbourCount < Limits.gossipPushesMaximum {
                peers[position]?.isPushedTo = true
            }
            for id in ids {
                if let index = self.ids.firstIndex(of: id) { updates[index].knownBy |= 1 << UInt64(position) }
                effects.append(.push(id, to: link))
            }
        case .lack(let ids):
            for index in gaps.indices where gaps[index].asked == position && ids.contains(gaps[index].id) {
                gaps[index].asked = nil
                gaps[index].holders &= ~(1 << UInt64(position))
                gaps[index].due = now
                countRequestNeighbourCouldNotServe(neighbourIndex: position, at: now, effects: &effects)
            }
        case .slower: if isSparing { peers[position]?.isPushedTo = false }
        case .later: break
        // These two messages compare the updates that two nodes store. `Gossip` doesn't know which updates are stored, so other
        // code handles them.
        case .sums, .holds: break
        }
    }

    /// Records that a neighbour has an update, and tracks the update as missing if this node lacks it.
    private mutating func recordNeighbourHasUpdate(
        _ id: UpdateID, neighbourIndex position: Int, at now: MonotonicTime, effects: inout [Effect]
    ) {
        let bit: UInt64 = 1 << UInt64(position)
        if let index = ids.firstIndex(of: id) {
            updates[index].knownBy |= bit
            // If only one neighbour has sent this update, that sender has no backup. Ask this neighbour to send future updates too.
            if updates[index].copies < Limits.gossipCopiesWanted, nextGraft <= now,
                now - updates[index].learned >= Limits.gossipGapDuration, let link = peers[position]?.link
            {
                nextGraft = now + Limits.gossipGraftInterval
                effects.append(.say(.want([]), to: link))
            }
        } else if let index = gaps.firstIndex(where: { $0.id == id }) {
            gaps[index].holders |= bit
        } else if gaps.count < Limits.gossipGapsMaximum,
            gaps.reduce(0, { $0 + ($1.holders == bit ? 1 : 0) }) < Limits.gossipGapsOfOneMaximum
        {
            gaps.append(MissingUpdate(id: id, holders: bit, asked: nil, due: now + Limits.gossipGapDuration))
        }
    }

    package mutating func handleTimers(at now: MonotonicTime, effects: inout [Effect]) {
        if let due = digestDue, due <= now { sendDigests(effects: &effects) }
        if gaps.contains(where: { $0.due <= now }) { requestMissingUpdates(at: now, effects: &effects) }
        if let due = comparisonDue, due <= now {
            let there = peers.compactMap { $0?.link }
            comparisons += 1
            comparisonDue = there.isEmpty ? nil : now + Limits.gossipComparisonDuration
            if !there.isEmpty { effects.append(.compare(with: there[comparisons % there.count])) }
        }
    }

    private mutating func sendDigests(effects: inout [Effect]) {
        digestDue = nil
        defer { untold = 0 }
        let newest = (0..<untold).map { (nextPlace - 1 - $0 + capacity) % capacity }
        for index in peers.indices {
            guard let peer = peers[index] else { continue }
            let bit: UInt64 = 1 << UInt64(index)
            var told: [UpdateID] = []
            for index in newest where updates[index].knownBy & bit == 0 {
                updates[index].knownBy |= bit
                told.append(ids[index])
            }
            for start in stride(from: 0, to: told.count, by: Limits.gossipIDsInMessage) {
                let some = told[start..<min(start + Limits.gossipIDsInMessage, told.count)]
                effects.append(.say(.have(Array(some)), to: peer.link))
            }
        }
    }

    /// Requests the missing updates that are overdue. If a neighbour doesn't answer, the next neighbour that has the update is asked.
    private mutating func requestMissingUpdates(at now: MonotonicTime, effects: inout [Effect]) {
        var questions: [(position: Int, ids: [UpdateID])] = []
        var silent: UInt64 = 0
        for index in gaps.indices where gaps[index].due <= now {
            if let asked = gaps[index].asked {
                gaps[index].holders &= ~(1 << UInt64(asked))
                silent |= 1 << UInt64(asked)
            }
            guard gaps[index].holders != 0 else { continue }
            let position = Gossip.chooseNeighbourIndex(
                amongHolders: gaps[index].holders, forUpdate: gaps[index].id)
            gaps[index].asked = position
            gaps[index].due = now + Limits.gossipAnswerTimeout
            if let known = questions.firstIndex(where: { $0.position == position }) {
                questions[known].ids.append(gaps[index].id)
            } else {
                questions.append((position, [gaps[index].id]))
            }
        }
        gaps.removeAll { $0.holders == 0 }
        for index in peers.indices where silent >> UInt64(index) & 1 == 1 {
            recordFault(.withholds, at: index, now, effects: &effects)
        }
        for question in questions {
            guard let link = peers[question.position]?.link else { continue }
            for start in stride(from: 0, to: question.ids.count, by: Limits.gossipIDsInMessage) {
                let end = min(start + Limits.gossipIDsInMessage, question.ids.count)
                effects.append(.say(.want(Array(question.ids[start..<end])), to: link))
            }
        }
    }

    /// Returns the index of a neighbour to ask for an update. `holders` is a bit mask of the neighbours that have the update. The
    /// choice depends on the update's id, to spread the requests.
    private static func chooseNeighbourIndex(amongHolders holders: UInt64, forUpdate id: UpdateID) -> Int {
        var rest = holders
        for _ in 0..<Int(id >> 32) % holders.nonzeroBitCount { rest &= rest - 1 }
        return rest.trailingZeroBitCount
    }

    // MARK: Misbehaving neighbours

    /// Counts a fault against a neighbour that has sent a forged update.
    package mutating func recordForgedUpdate(from link: Link, at now: MonotonicTime, effects: inout [Effect])
    {
        guard let position = neighbourIndex(of: link) else { return }
        recordFault(.junk, at: position, now, effects: &effects)
    }

    /// Counts a fault against a neighbour that has exceeded a request rate limit.
    package mutating func recordRateLimitViolation(
        by link: Link, at now: MonotonicTime, effects: inout [Effect]
    ) {
        guard let position = neighbourIndex(of: link) else { return }
        recordFault(.floods, at: position, now, effects: &effects)
    }

    /// Counts an update that this node requested but the neighbour didn't have. A few such cases are normal, because a newer
    /// update may just have superseded the requested one.
    private mutating func countRequestNeighbourCouldNotServe(
        neighbourIndex index: Int, at now: MonotonicTime, effects: inout [Effect]
    ) {
        peers[index]?.lacks += 1
        guard let lacks = peers[index]?.lacks, lacks >= Limits.gossipLacksMaximum else { return }
        peers[index]?.lacks = 0
        recordFault(.withholds, at: index, now, effects: &effects)
    }

    /// Counts a control message. An honest neighbour normally sends a few per second.
    private mutating func countControlMessageForRateLimit(
        neighbourIndex index: Int, at now: MonotonicTime, effects: inout [Effect]
    ) {
        let second = UInt32(truncatingIfNeeded: now.nanoseconds / 1_000_000_000)
        if peers[index]?.wordsSince != second {
            peers[index]?.wordsSince = second
            peers[index]?.words = 0
        }
        peers[index]?.words += 1
        if peers[index]?.words == Limits.gossipWordsPerSecond {
            recordFault(.floods, at: index, now, effects: &effects)
        }
    }

    private mutating func recordFault(
        _ fault: NeighbourMisbehaviour, at index: Int, _ now: MonotonicTime, effects: inout [Effect]
    ) {
        guard let peer = peers[index] else { return }
        peers[index]?.faults += 1
        guard peer.faults + 1 >= Limits.gossipFaultsMaximum, nextReplacement <= now else { return }
        nextReplacement = now + Limits.gossipReplacementDuration
        peers[index]?.faults = 0
        effects.append(.replace(peer.link, because: fault))
    }
}

extension Limits {
    /// The number of control messages within one second at which a fault is counted against the neighbour that sent them.
    package static let gossipWordsPerSecond: UInt16 = 128
}
