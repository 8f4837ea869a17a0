// List commands (Redis's t_list.c), except for those in ListMovesCommands.swift, such as LMOVE and the blocking commands.

extension Keyspace {
    private mutating func findListForRead(_ key: ByteString) throws(RedisError) -> ListObject? {
        guard let index = findItemIndexForRead(key) else { return nil }
        guard case .list(let object) = value(at: index) else { throw .wrongType }
        return object
    }

    mutating func findListForWrite(
        _ key: ByteString
    ) throws(RedisError) -> (index: Int, object: ListObject)? {
        guard let index = findItemIndex(key) else { return nil }
        guard case .list(let object) = value(at: index) else { throw .wrongType }
        return (index, object)
    }

    // MARK: Pushing and popping

    mutating func executeListPush(to end: ListEnd, onlyIfListExists onlyExisting: Bool) throws(RedisError) {
        let key = arguments[1]
        var found = try findListForWrite(key)
        if found == nil {
            if onlyExisting { return reply.writeInteger(0) }
            let object = ListObject()
            found = (addItem(key, .list(object)), object)
        }
        guard let (index, object) = found else { return }
        let first = object.ring.count
        for index in 2..<arguments.count {
            if end == .left {
                object.ring.prepend(arguments[index])
            } else {
                object.ring.append(arguments[index])
            }
        }
        if isRecording {
            // Use a loop instead of `reversed()`, whose bounds check the compiler emits in some builds and omits in others.
            var elements: [ByteString] = []
            elements.reserveCapacity(arguments.count - 2)
            for step in 2..<arguments.count {
                elements.append(arguments[end == .left ? arguments.count + 1 - step : step])
            }
            recordMutation(
                .insertElements(databaseQualifiedKey(key), index: end == .left ? 0 : first, elements))
        }
        didModifyItem(at: index)
        scheduleRetryOfClientsBlocked(on: key)
        notifyPush(key, end)
        reply.writeInteger(object.ring.count)
    }

    /// Pushes one element, creating the list if it doesn't exist.
    mutating func pushListElement(_ element: ByteString, to key: ByteString, _ end: ListEnd)
        throws(RedisError)
    {
        var found = try findListForWrite(key)
        if found == nil {
            let object = ListObject()
            found = (addItem(key, .list(object)), object)
        }
        guard let (index, object) = found else { return }
        recordMutation(
            .insertElements(databaseQualifiedKey(key), index: end == .left ? 0 : object.ring.count, [element])
        )
        if end == .left { object.ring.prepend(element) } else { object.ring.append(element) }
        didModifyItem(at: index)
        scheduleRetryOfClientsBlocked(on: key)
        notifyPush(key, end)
    }

    mutating func notifyPush(_ key: ByteString, _ end: ListEnd) {
        notifyKeyEvent(.list, end == .left ? "lpush" : "rpush", key)
    }

    mutating func notifyPop(_ key: ByteString, _ end: ListEnd) {
        notifyKeyEvent(.list, end == .left ? "lpop" : "rpop", key)
    }

    /// Pops one element from a non-empty list, and deletes the key if the list becomes empty.
    mutating func popListElement(_ key: ByteString, at index: Int, _ object: ListObject, _ end: ListEnd)
        -> ByteString
    {
        let element = popWithoutDeletingEmptyList(key: key, list: object, from: end)
        notifyPop(key, end)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.ring.isEmpty)
        return element
    }

    /// Pops one element, but leaves an emptied list in place. Call `deleteIfEmptyOrMarkChanged` afterwards.
    mutating func popWithoutDeletingEmptyList(key: ByteString, list object: ListObject, from end: ListEnd)
        -> ByteString
    {
        recordMutation(
            .removeElements(
                databaseQualifiedKey(key), index: end == .left ? 0 : object.ring.count - 1, count: 1))
        return end == .left ? object.ring.popFirst() : object.ring.popLast()
    }

    /// Pops up to `count` elements, and replies with them as an array.
    mutating func popListElementsAndReply(
        _ key: ByteString, at index: Int, _ object: ListObject, _ end: ListEnd, _ count: Int
    ) {
        let taken = min(count, object.ring.count)
        let first = end == .left ? 0 : object.ring.count - taken
        recordMutation(.removeElements(databaseQualifiedKey(key), index: first, count: taken))
        reply.writeArrayHeader(taken)
        for _ in 0..<taken { reply.writeBulk(end == .left ? object.ring.popFirst() : object.ring.popLast()) }
        notifyPop(key, end)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.ring.isEmpty)
    }

    mutating func executeListPop(from end: ListEnd) throws(RedisError) {
        guard arguments.count <= 3 else { throw .wrongArgumentCount(commandName) }
        let count = arguments.count == 3 ? Int(try nonNegativeArgument(2)) : nil
        guard let (index, object) = try findListForWrite(arguments[1]) else {
            return count == nil ? reply.writeNull() : reply.writeNullArray()
        }
        guard let count else { return reply.writeBulk(popListElement(arguments[1], at: index, object, end)) }
        if count == 0 { return reply.writeEmptyArray() }
        if deferToBackgroundIfLarge(touching: min(count, object.ring.count) / 4) { return }
        popListElementsAndReply(arguments[1], at: index, object, end, count)
    }

    // MARK: Reading

    mutating func replyWithListLength() throws(RedisError) {
        reply.writeInteger(try findListForRead(arguments[1])?.ring.count ?? 0)
    }

    mutating func replyWithListElement() throws(RedisError) {
        guard let object = try findListForRead(arguments[1]) else { return reply.writeNull() }
        var position = try integerArgument(2)
        if position < 0 { position = position &+ Int64(object.ring.count) }
        guard position >= 0, position < object.ring.count else { return reply.writeNull() }
        reply.writeBulk(object.ring[Int(position)])
    }

    mutating func replyWithListRange() throws(RedisError) {
        let start = try integerArgument(2)
        let end = try integerArgument(3)
        guard let object = try findListForRead(arguments[1]),
            let range = Keyspace.clampedRange(start, end, count: object.ring.count)
        else { return reply.writeEmptyArray() }
        reply.writeArrayHeader(range.count)
        for position in range { reply.writeBulk(object.ring[position]) }
    }

    mutating func executeLPOS() throws(RedisError) {
        let options = try parseListPositionOptions()
        guard let object = try findListForRead(arguments[1]) else {
            return options.count == nil ? reply.writeNull() : reply.writeEmptyArray()
        }
        let ring = object.ring
        let element = arguments[2]
        var found: [Int] = []
        // Treat a rank of `Int64.min` as 1, to match Redis. Negating that rank overflows in Redis, so every match qualifies there.
        let rank = options.rank == .min ? 1 : options.rank.magnitude
        var matches: UInt64 = 0
        let length = options.longest == 0 ? ring.count : min(ring.count, Int(options.longest))
        for step in 0..<length {
            let position = options.rank > 0 ? step : ring.count - 1 - step
            guard ring[position] == element else { continue }
            matches += 1
            guard matches >= rank else { continue }
            found.append(position)
            if options.count == nil || options.count! > 0 && found.count >= options.count! { break }
        }
        if options.count == nil {
            if let first = found.first { reply.writeInteger(first) } else { reply.writeNull() }
        } else {
            reply.writeArrayHeader(found.count)
            for position in found { reply.writeInteger(position) }
        }
    }

    private func parseListPositionOptions() throws(RedisError) -> (rank: Int64, count: Int64?, longest: Int64)
    {
        var (rank, count, longest): (Int64, Int64?, Int64) = (1, nil, 0)
        var position = 3
        while position < arguments.count {
            guard position + 1 < arguments.count else { throw .syntax }
            if arguments[position].equalsKeyword("rank") {
                rank = try integerArgument(position + 1)
                guard rank != 0 else {
                    throw RedisError(
                        "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or "
                            + "use negative to start from the end of the list")
                }
            } else if arguments[position].equalsKeyword("count") {
                count = try parseNonNegativeCount(position + 1, or: "COUNT can't be negative")
            } else if arguments[position].equalsKeyword("maxlen") {
                longest = try parseNonNegativeCount(position + 1, or: "MAXLEN can't be negative")
            } else {
                throw .syntax
            }
            position += 2
        }
        return (rank, count, longest)
    }

    private func parseNonNegativeCount(_ index: Int, or error: String) throws(RedisError) -> Int64 {
        Int64(try countArgument(index, atLeast: 0, or: error))
    }

    // MARK: Modifying lists

    mutating func executeLSET() throws(RedisError) {
        let key = arguments[1]
        guard let (index, object) = try findListForWrite(key) else { throw .noKey }
        var position = try integerArgument(2)
        if position < 0 { position = position &+ Int64(object.ring.count) }
        guard position >= 0, position < object.ring.count else { throw .outOfRange }
        object.ring[Int(position)] = arguments[3]
        recordMutation(.setElement(databaseQualifiedKey(key), index: Int(position), arguments[3]))
        didModifyItem(at: index)
        notifyKeyEvent(.list, "lset", key)
        reply.writeOK()
    }

    mutating func executeLINSERT() throws(RedisError) {
        let isAfter = arguments[2].equalsKeyword("after")
        guard isAfter || arguments[2].equalsKeyword("before") else { throw .syntax }
        let key = arguments[1]
        guard let (index, object) = try findListForWrite(key) else { return reply.writeInteger(0) }
        let pivot = arguments[3]
        guard let position = (0..<object.ring.count).first(where: { object.ring[$0] == pivot }) else {
            return reply.writeInteger(-1)
        }
        let target = isAfter ? position + 1 : position
        object.ring.insert(arguments[4], at: target)
        recordMutation(.insertElements(databaseQualifiedKey(key), index: target, [arguments[4]]))
        didModifyItem(at: index)
        notifyKeyEvent(.list, "linsert", key)
        reply.writeInteger(object.ring.count)
    }

    mutating func executeLREM() throws(RedisError) {
        let wanted = try integerArgument(2)
        let key = arguments[1]
        let element = arguments[3]
        guard let (index, object) = try findListForWrite(key) else { return reply.writeInteger(0) }
        // Estimate the cost: comparing an element is far cheaper than removing it, and a queue's LREM with a count stops early.
        if deferToBackgroundIfLarge(
            touching: wanted == 0
                ? object.ring.count / 32 : min(Int(clamping: wanted.magnitude), object.ring.count))
        {
            return
        }
        var left = wanted == 0 ? UInt64.max : wanted.magnitude
        var positions: [Int] = []
        for step in 0..<object.ring.count where left > 0 {
            let position = wanted < 0 ? object.ring.count - 1 - step : step
            if object.ring[position] == element {
                positions.append(position)
                left -= 1
            }
        }
        // Start at the tail, so that earlier indices stay valid.
        for step in positions.indices {
            let position = positions[wanted < 0 ? step : positions.count - 1 - step]
            object.ring.remove(position..<position + 1)
            recordMutation(.removeElements(databaseQualifiedKey(key), index: position, count: 1))
        }
        if !positions.isEmpty {
            notifyKeyEvent(.list, "lrem", key)
            deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.ring.isEmpty)
        }
        reply.writeInteger(positions.count)
    }

    /// Removes a range of elements from `list` without recording a mutation.
    mutating func removeListRange(_ range: Range<Int>, of list: ListObject) {
        let pages = list.ring.remove(range)
        freeInBackgroundIfLarge(pages, elements: range.count)
    }

    mutating func executeLTRIM() throws(RedisError) {
        let start = try integerArgument(2)
        let end = try integerArgument(3)
        let key = arguments[1]
        guard let (index, object) = try findListForWrite(key) else { return reply.writeOK() }
        let count = object.ring.count
        let kept = Keyspace.clampedRange(start, end, count: count) ?? 0..<0
        if kept.upperBound < count {
            removeListRange(kept.upperBound..<count, of: object)
            recordMutation(
                .removeElements(
                    databaseQualifiedKey(key), index: kept.upperBound, count: count - kept.upperBound))
        }
        if kept.lowerBound > 0 {
            removeListRange(0..<kept.lowerBound, of: object)
            recordMutation(.removeElements(databaseQualifiedKey(key), index: 0, count: kept.lowerBound))
        }
        notifyKeyEvent(.list, "ltrim", key)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.ring.isEmpty)
        reply.writeOK()
    }
}
