// Commands on a consumer group's pending entries: XACK, XPENDING, XCLAIM, XAUTOCLAIM.

extension Keyspace {
    /// Returns the consumer group named by `arguments[2]` of the stream at `arguments[1]`, or throws NOGROUP.
    private mutating func requireStreamAndGroupInArguments() throws(RedisError) -> ConsumerGroupContext {
        guard let stream = try findStreamForRead(arguments[1]),
            let group = stream.consumerGroup(named: arguments[2])
        else {
            throw .noSuchConsumerGroup(arguments[1], arguments[2])
        }
        return ConsumerGroupContext(key: arguments[1], stream: stream, group: group)
    }

    mutating func executeXACK() throws(RedisError) {
        guard let stream = try findStreamForRead(arguments[1]),
            let group = stream.consumerGroup(named: arguments[2])
        else {
            return reply.writeInteger(0)
        }
        let open = ConsumerGroupContext(key: arguments[1], stream: stream, group: group)
        var ids: [EntryID] = []
        for word in arguments[3...] { ids.append(try Keyspace.parseStreamID(word, defaultSequence: 0)) }
        var count = 0
        for id in ids where removePendingEntry(id, open) { count += 1 }
        if count > 0 { countGroupChangeAndUpdateFootprint(open) }
        reply.writeInteger(count)
    }

    // MARK: XPENDING

    mutating func replyWithPendingEntries() throws(RedisError) {
        guard arguments.count > 3 else {
            return writePendingSummary(try requireStreamAndGroupInArguments().group)
        }
        guard (6...9).contains(arguments.count) else { throw .syntax }
        var (first, idle): (Int, Int64) = (3, 0)
        if arguments[3].equalsKeyword("idle") {
            (first, idle) = (5, try integerArgument(4))
            guard arguments.count >= 8 else { throw .syntax }
        }
        let most = max(try integerArgument(first + 2), 0)
        let start = try parseStreamBound(first, isStart: true)
        let end = try parseStreamBound(first + 1, isStart: false)
        let group = try requireStreamAndGroupInArguments().group
        var pending = group.pending
        if first + 3 < arguments.count {
            pending = group.consumers[arguments[first + 3]]?.pending ?? SortedEntryIDSet()
        }
        var found: [(EntryID, StreamConsumerGroup.Delivery)] = []
        for position in pending.positions(from: start, through: end) {
            guard found.count < most else { break }
            let id = pending[position]
            if let delivery = group.delivery(of: id), isIdle(delivery, forAtLeast: idle) {
                found.append((id, delivery))
            }
        }
        reply.writeArrayHeader(found.count)
        for (id, delivery) in found {
            reply.writeArrayHeader(4)
            reply.writeBulk(id.text)
            reply.writeBulk(delivery.consumer)
            reply.writeInteger(max(now &- delivery.time, 0))
            reply.writeInteger(delivery.count)
        }
    }

    private mutating func writePendingSummary(_ group: StreamConsumerGroup) {
        reply.writeArrayHeader(4)
        reply.writeInteger(group.pending.count)
        guard group.pending.count > 0 else {
            reply.writeNull()
            reply.writeNull()
            return reply.writeNullArray()
        }
        reply.writeBulk(group.pending[0].text)
        reply.writeBulk(group.pending[group.pending.count - 1].text)
        let busy = group.sortedConsumers.filter { $0.consumer.pending.count > 0 }
        reply.writeArrayHeader(busy.count)
        for (name, consumer) in busy {
            reply.writeArrayHeader(2)
            reply.writeBulk(name)
            reply.writeBulk(integer: Int64(consumer.pending.count))
        }
    }

    private func isIdle(_ delivery: StreamConsumerGroup.Delivery, forAtLeast least: Int64) -> Bool {
        least == 0 || now &- delivery.time >= least
    }

    // MARK: Claiming

    private struct StreamClaimOptions {
        var time: Int64
        /// The delivery count to set (RETRYCOUNT). If negative, the count is incremented, unless JUSTID is given.
        var count: Int64 = -1
        var isJustID = false
    }

    private func parseClaimInteger(_ index: Int, _ what: String) throws(RedisError) -> Int64 {
        guard let number = arguments[index].integer else {
            throw RedisError("Invalid \(what) argument for \(commandName.uppercased())")
        }
        return number
    }

    /// Assigns an entry to the consumer named by `arguments[3]`.
    private mutating func claimEntry(
        _ entry: StreamObject.Entry, _ claim: StreamClaimOptions, _ open: ConsumerGroupContext
    ) {
        updateConsumerSeenTime(arguments[3], in: open)
        let count = open.group.delivery(of: entry.id)?.count ?? 1
        // Claiming an entry must not change whether the consumer group still has to deliver it as new. A stored fingerprint
        // (content hash) marks the entry as delivered. So store one only if the entry follows the group's start position and
        // needs no delivery.
        let isRecorded = entry.id > open.group.start && !open.group.needsDelivery(entry)
        let delivery = StreamConsumerGroup.Delivery(
            consumer: arguments[3], time: claim.time,
            count: claim.count >= 0 ? claim.count : claim.isJustID ? count : count &+ 1,
            fingerprint: isRecorded ? entry.fingerprint : 0)
        applyAndRecordConsumerGroupChange(open, .delivery(entry.id, delivery))
        if open.group.done[entry.id] != nil {
            applyAndRecordConsumerGroupChange(open, .done(entry.id, fingerprint: nil))
        }
    }

    private mutating func replyWithClaimedEntries(
        _ entries: [StreamObject.Entry], options claim: StreamClaimOptions
    ) {
        reply.writeArrayHeader(entries.count)
        for entry in entries {
            if claim.isJustID { reply.writeBulk(entry.id.text) } else { writeStreamEntry(entry) }
        }
    }

    mutating func executeXCLAIM() throws(RedisError) {
        let open = try requireStreamAndGroupInArguments()
        let idle = max(try parseClaimInteger(4, "min-idle-time"), 0)
        var (ids, position): ([EntryID], Int) = ([], 5)
        while position < arguments.count,
            let id = try? Keyspace.parseStreamID(arguments[position], defaultSequence: 0)
        {
            ids.append(id)
            position += 1
        }
        var (claim, forces, last) = (StreamClaimOptions(time: now), false, EntryID.least)
        while position < arguments.count {
            let word = arguments[position]
            let hasMore = position + 1 < arguments.count
            position += 1
            if word.equalsKeyword("force") || word.equalsKeyword("justid") {
                if word.equalsKeyword("force") { forces = true } else { claim.isJustID = true }
                continue
            } else if word.equalsKeyword("idle"), hasMore {
                claim.time = now &- (try parseClaimInteger(position, "IDLE option"))
            } else if word.equalsKeyword("time"), hasMore {
                claim.time = try parseClaimInteger(position, "TIME option")
            } else if word.equalsKeyword("retrycount"), hasMore {
                claim.count = try parseClaimInteger(position, "RETRYCOUNT option")
            } else if word.equalsKeyword("lastid"), hasMore {
                last = try Keyspace.parseStreamID(arguments[position], defaultSequence: 0)
            } else {
                throw RedisError("Unrecognized XCLAIM option '", word, "'")
            }
            position += 1
        }
        if claim.time < 0 || claim.time > now { claim.time = now }
        if last > open.group.position.id {
            setGroupPosition(
                open, to: StreamConsumerGroup.ReadPosition(id: last, read: open.group.position.read))
        }
        var claimed: [StreamObject.Entry] = []
        for id in ids {
            guard let entry = open.stream.entry(id) else {
                removePendingEntry(id, open)
                continue
            }
            guard open.group.delivery(of: id).map({ isIdle($0, forAtLeast: idle) }) ?? forces else {
                continue
            }
            claimEntry(entry, claim, open)
            claimed.append(entry)
        }
        countGroupChangeAndUpdateFootprint(open)
        replyWithClaimedEntries(claimed, options: claim)
    }

    mutating func executeXAUTOCLAIM() throws(RedisError) {
        let idle = max(try parseClaimInteger(4, "min-idle-time"), 0)
        let start = try parseStreamBound(5, isStart: true)
        var (claim, most, position) = (StreamClaimOptions(time: now), 100, 6)
        while position < arguments.count {
            if arguments[position].equalsKeyword("count"), position + 1 < arguments.count {
                position += 1
                most = Int(arguments[position].integer ?? 0)
                guard (1...Int.max / 16).contains(most) else { throw RedisError("COUNT must be > 0") }
            } else if arguments[position].equalsKeyword("justid") {
                claim.isJustID = true
            } else {
                throw .syntax
            }
            position += 1
        }
        let open = try requireStreamAndGroupInArguments()
        var (claimed, deleted): ([StreamObject.Entry], [EntryID]) = ([], [])
        // Scan at most ten entries for each requested one.
        var next = open.group.pending.positions(from: start).lowerBound
        var looks = most * 10
        while next < open.group.pending.count, looks > 0, claimed.count + deleted.count < most {
            let id = open.group.pending[next]
            looks -= 1
            guard let entry = open.stream.entry(id) else {
                removePendingEntry(id, open)
                deleted.append(id)
                continue
            }
            next += 1
            guard let delivery = open.group.delivery(of: id), isIdle(delivery, forAtLeast: idle) else {
                continue
            }
            claimEntry(entry, claim, open)
            claimed.append(entry)
        }
        countGroupChangeAndUpdateFootprint(open)
        reply.writeArrayHeader(3)
        reply.writeBulk((next < open.group.pending.count ? open.group.pending[next] : .least).text)
        replyWithClaimedEntries(claimed, options: claim)
        reply.writeArrayHeader(deleted.count)
        for id in deleted { reply.writeBulk(id.text) }
    }
}
