// LMOVE, LMPOP and the blocking list commands (Redis's t_list.c and blocked.c).

extension Keyspace {
    func parseListEnd(_ index: Int) throws(RedisError) -> ListEnd {
        if arguments[index].equalsKeyword("left") { return .left }
        if arguments[index].equalsKeyword("right") { return .right }
        throw .syntax
    }

    // MARK: Moving

    mutating func executeLMOVE() throws(RedisError) {
        let from = try parseListEnd(3)
        let to = try parseListEnd(4)
        try moveListElement(from: from, to: to)
    }

    mutating func moveListElement(from: ListEnd, to: ListEnd) throws(RedisError) {
        guard try findListForWrite(arguments[1]) != nil else { return reply.writeNull() }
        try transferListElement(arguments[1], from, to: arguments[2], to)
    }

    /// Moves one element from the list `source`, which must exist, to `destination`, and replies with the element.
    private mutating func transferListElement(
        _ source: ByteString, _ from: ListEnd, to destination: ByteString, _ to: ListEnd
    ) throws(RedisError) {
        // Look up the destination first: that removes it if it has expired, which shifts indices.
        _ = try findListForWrite(destination)
        guard let (index, object) = try findListForWrite(source) else { return reply.writeNull() }
        if source == destination {
            // Rotate in place, so that the key is never deleted as empty and retains its expiry.
            let last = object.ring.count - 1
            let element = from == .left ? object.ring.popFirst() : object.ring.popLast()
            if to == .left { object.ring.prepend(element) } else { object.ring.append(element) }
            if last > 0 {
                recordMutation(
                    .removeElements(databaseQualifiedKey(source), index: from == .left ? 0 : last, count: 1))
                recordMutation(
                    .insertElements(databaseQualifiedKey(source), index: to == .left ? 0 : last, [element]))
            }
            didModifyItem(at: index)
            scheduleRetryOfClientsBlocked(on: source)
            notifyPush(source, to)
            notifyPop(source, from)
            return reply.writeBulk(element)
        }
        let element = popWithoutDeletingEmptyList(key: source, list: object, from: from)
        try pushListElement(element, to: destination, to)
        notifyPop(source, from)
        if let index = databases[selected].items.index(of: source) {
            deleteIfEmptyOrMarkChanged(source, at: index, isEmpty: object.ring.isEmpty)
        }
        reply.writeBulk(element)
    }

    mutating func moveListElementOrBlock(from: ListEnd, to: ListEnd, timeout: Int64) throws(RedisError) {
        if try findListForWrite(arguments[1]) != nil { return try moveListElement(from: from, to: to) }
        guard mayWait else { return reply.writeNull() }
        wait = BlockedCommandCondition(
            keys: [arguments[1]], purpose: .move(from: from, to: to, destination: arguments[2]),
            timeout: timeout)
    }

    mutating func executeBLMOVE() throws(RedisError) {
        let from = try parseListEnd(3)
        let to = try parseListEnd(4)
        try moveListElementOrBlock(from: from, to: to, timeout: try timeoutArgument(5))
    }

    mutating func executeBRPOPLPUSH() throws(RedisError) {
        try moveListElementOrBlock(from: .right, to: .left, timeout: try timeoutArgument(3))
    }

    // MARK: Popping from the first non-empty list

    mutating func popListElementOrBlock(from end: ListEnd) throws(RedisError) {
        let timeout = try timeoutArgument(arguments.count - 1)
        let keys = Array(arguments[1..<arguments.count - 1])
        for key in keys {
            guard let (index, object) = try findListForWrite(key) else { continue }
            reply.writeArrayHeader(2)
            reply.writeBulk(key)
            return reply.writeBulk(popListElement(key, at: index, object, end))
        }
        guard mayWait else { return reply.writeNullArray() }
        wait = BlockedCommandCondition(keys: keys, purpose: .pop(from: end), timeout: timeout)
    }

    /// Implements LMPOP and BLMPOP. `first` is the index of the `numkeys` argument, which is 2 for BLMPOP.
    mutating func popFromFirstNonEmptyList(keyCountAt first: Int) throws(RedisError) {
        let number = try countArgument(first, atLeast: 1, or: "numkeys should be greater than 0")
        guard number < arguments.count, first + number + 1 < arguments.count else { throw .syntax }
        let end = try parseListEnd(first + number + 1)
        let wanted = try parsePopCount(from: first + number + 2)
        let timeout = first == 2 ? try timeoutArgument(1) : 0
        let keys = Array(arguments[first + 1...first + number])
        for key in keys {
            guard let (index, object) = try findListForWrite(key) else { continue }
            reply.writeArrayHeader(2)
            reply.writeBulk(key)
            return popListElementsAndReply(key, at: index, object, end, wanted)
        }
        guard first == 2, mayWait else { return reply.writeNullArray() }
        wait = BlockedCommandCondition(
            keys: keys, purpose: .popMany(from: end, count: wanted), timeout: timeout)
    }

    /// Parses the optional `COUNT n` at the end of LMPOP and ZMPOP. The default is 1.
    func parsePopCount(from start: Int) throws(RedisError) -> Int {
        guard start < arguments.count else { return 1 }
        guard arguments[start].equalsKeyword("count"), start + 1 < arguments.count else { throw .syntax }
        let count = try countArgument(start + 1, atLeast: 1, or: "count should be greater than 0")
        guard start + 2 == arguments.count else { throw .syntax }
        return count
    }

    // MARK: Serving blocked clients

    /// Serves a blocked command from `key`, and writes the reply. Returns false if the key has nothing for it yet.
    mutating func tryCompleteBlockedCommand(
        _ purpose: BlockedCommandCondition.BlockedCommandKind, usingKey key: ByteString
    )
        -> Bool
    {
        if case .readGroup(let read) = purpose { return serveBlockedXREADGROUP(read, key: key) }
        guard let index = findItemIndex(key) else { return false }
        switch (purpose, value(at: index)) {
        case (.pop(let end), .list(let object)):
            reply.writeArrayHeader(2)
            reply.writeBulk(key)
            reply.writeBulk(popListElement(key, at: index, object, end))
        case (.popMany(let end, let count), .list(let object)):
            reply.writeArrayHeader(2)
            reply.writeBulk(key)
            popListElementsAndReply(key, at: index, object, end, count)
        case (.move(let from, let to, let destination), .list):
            do {
                try transferListElement(key, from, to: destination, to)
            } catch {
                reply.writeError(error.text)
            }
        case (.popScore(let highest), .sorted(let object)):
            reply.writeArrayHeader(3)
            reply.writeBulk(key)
            popScoredMembers(key, at: index, object, highest: highest, count: 1, nested: false)
        case (.popScores(let highest, let count), .sorted(let object)):
            reply.writeArrayHeader(2)
            reply.writeBulk(key)
            reply.writeArrayHeader(min(count, object.count))
            popScoredMembers(key, at: index, object, highest: highest, count: count, nested: true)
        case (.read(let after, let count), .stream(let object)):
            return serveBlockedXREAD(stream: object, key: key, after: after[key] ?? .least, count: count)
        default: return false
        }
        return true
    }
}
