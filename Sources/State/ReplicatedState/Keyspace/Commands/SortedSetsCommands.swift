// Sorted set commands (Redis's t_zset.c).

extension Keyspace {
    mutating func findSortedSetForRead(_ key: ByteString) throws(RedisError) -> SortedSetObject? {
        guard let index = findItemIndexForRead(key) else { return nil }
        guard case .sorted(let object) = value(at: index) else { throw .wrongType }
        return object
    }

    mutating func findSortedSetForWrite(
        _ key: ByteString
    ) throws(RedisError) -> (index: Int, object: SortedSetObject)? {
        guard let index = findItemIndex(key) else { return nil }
        guard case .sorted(let object) = value(at: index) else { throw .wrongType }
        return (index, object)
    }

    // MARK: ZADD

    private struct ZAddOptions {
        var (nx, xx, gt, lt, counts, adds) = (false, false, false, false, false, false)

        mutating func parseOption(_ word: ByteString) -> Bool {
            if word.equalsKeyword("nx") {
                nx = true
            } else if word.equalsKeyword("xx") {
                xx = true
            } else if word.equalsKeyword("gt") {
                gt = true
            } else if word.equalsKeyword("lt") {
                lt = true
            } else if word.equalsKeyword("ch") {
                counts = true
            } else if word.equalsKeyword("incr") {
                adds = true
            } else {
                return false
            }
            return true
        }
    }

    mutating func executeZADD() throws(RedisError) {
        var options = ZAddOptions()
        var first = 2
        while first < arguments.count, options.parseOption(arguments[first]) { first += 1 }
        try addScoredMembers(options, fromArgument: first)
    }

    mutating func executeZINCRBY() throws(RedisError) {
        var options = ZAddOptions()
        options.adds = true
        try addScoredMembers(options, fromArgument: 2)
    }

    private mutating func addScoredMembers(_ options: ZAddOptions, fromArgument first: Int) throws(RedisError)
    {
        let count = arguments.count - first
        guard count > 0, count % 2 == 0 else { throw .syntax }
        if options.nx, options.xx {
            throw RedisError("XX and NX options at the same time are not compatible")
        }
        if options.nx && (options.gt || options.lt) || options.gt && options.lt {
            throw RedisError("GT, LT, and/or NX options at the same time are not compatible")
        }
        if options.adds, count > 2 {
            throw RedisError("INCR option supports a single increment-element pair")
        }
        var scores: [Double] = []
        for index in stride(from: first, to: arguments.count, by: 2) {
            scores.append(try doubleArgument(index))
        }

        let key = arguments[1]
        let found = try findSortedSetForWrite(key)
        if found == nil, options.xx {
            return options.adds ? reply.writeNull() : reply.writeInteger(0)
        }
        var new = 0
        var updated = 0
        var outcome = ZAddOutcome.nothing
        let object = found?.object ?? SortedSetObject(hash: hash)
        if found == nil { addItem(key, .sorted(object)) }
        for (step, score) in scores.enumerated() {
            outcome = addScoredMember(score, arguments[first + step * 2 + 1], to: object, key, options)
            switch outcome {
            case .added: new += 1
            case .updated: updated += 1
            case .notANumber:
                throw RedisError("resulting score is not a number (NaN)")
            case .nothing, .same: break
            }
        }
        if new + updated > 0 {
            if let index = findItemIndex(key) { didModifyItem(at: index) }
            scheduleRetryOfClientsBlocked(on: key)
            notifyKeyEvent(.sorted, options.adds ? "zincr" : "zadd", key)
        }
        guard options.adds else { return reply.writeInteger(options.counts ? new + updated : new) }
        switch outcome {
        case .added(let score), .updated(let score), .same(let score): reply.writeDouble(score)
        case .nothing, .notANumber: reply.writeNull()
        }
    }

    private enum ZAddOutcome {
        case added(Double)
        case updated(Double)
        case same(Double)
        case nothing, notANumber
    }

    private mutating func addScoredMember(
        _ score: Double, _ member: ByteString, to object: SortedSetObject, _ key: ByteString,
        _ options: ZAddOptions
    ) -> ZAddOutcome {
        guard let old = object.score(of: member) else {
            if options.xx { return .nothing }
            object.set(member, score, limits: settings)
            recordScoreMutation(score, of: member, key, options)
            return .added(score)
        }
        if options.nx { return .nothing }
        let new = options.adds ? old + score : score
        if new.isNaN { return .notANumber }
        if options.lt, new >= old { return .nothing }
        if options.gt, new <= old { return .nothing }
        if new == old {
            // Record the unchanged score too, because another replica may be removing the member concurrently.
            if settings.hasReplicas { recordScoreMutation(score, of: member, key, options) }
            return .same(new)
        }
        object.set(member, new, limits: settings)
        recordScoreMutation(score, of: member, key, options)
        return .updated(new)
    }

    private mutating func recordScoreMutation(
        _ score: Double, of member: ByteString, _ key: ByteString, _ options: ZAddOptions
    ) {
        recordMutation(
            options.adds
                ? .addToScore(databaseQualifiedKey(key), member: member, score)
                : .setScore(databaseQualifiedKey(key), member: member, score))
    }

    // MARK: Removing

    mutating func removeSortedSetMembers() throws(RedisError) {
        let key = arguments[1]
        guard let (index, object) = try findSortedSetForWrite(key) else { return reply.writeInteger(0) }
        var count = 0
        for index in 2..<arguments.count where object.remove(arguments[index]) {
            recordMutation(.removeScored(databaseQualifiedKey(key), member: arguments[index]))
            count += 1
        }
        if count > 0 {
            notifyKeyEvent(.sorted, "zrem", key)
            deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.count == 0)
        }
        reply.writeInteger(count)
    }

    mutating func executeSortedSetPop(highest: Bool) throws(RedisError) {
        guard arguments.count <= 3 else { throw .syntax }
        let count = arguments.count == 3 ? Int(try nonNegativeArgument(2)) : nil
        let key = arguments[1]
        guard let (index, object) = try findSortedSetForWrite(key) else { return reply.writeEmptyArray() }
        if count == 0 { return reply.writeEmptyArray() }
        let taken = min(count ?? 1, object.count)
        if deferToBackgroundIfLarge(touching: taken) { return }
        let nested = reply.isRESP3 && count != nil
        reply.writeArrayHeader(nested ? taken : taken * 2)
        popScoredMembers(key, at: index, object, highest: highest, count: taken, nested: nested)
    }

    /// Pops up to `count` members with the highest or lowest scores, and writes each to the reply with its score.
    mutating func popScoredMembers(
        _ key: ByteString, at index: Int, _ object: SortedSetObject, highest: Bool, count: Int, nested: Bool
    ) {
        for _ in 0..<min(count, object.count) {
            let (score, member) = object.tree[highest ? object.count - 1 : 0]
            _ = object.remove(member)
            recordMutation(.removeScored(databaseQualifiedKey(key), member: member))
            if nested { reply.writeArrayHeader(2) }
            reply.writeBulk(member)
            reply.writeDouble(score)
        }
        notifyKeyEvent(.sorted, highest ? "zpopmax" : "zpopmin", key)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.count == 0)
    }

    mutating func popScoredMemberOrBlock(highest: Bool) throws(RedisError) {
        let timeout = try timeoutArgument(arguments.count - 1)
        let keys = Array(arguments[1..<arguments.count - 1])
        for key in keys {
            guard let (index, object) = try findSortedSetForWrite(key) else { continue }
            reply.writeArrayHeader(3)
            reply.writeBulk(key)
            return popScoredMembers(key, at: index, object, highest: highest, count: 1, nested: false)
        }
        guard mayWait else { return reply.writeNullArray() }
        wait = BlockedCommandCondition(keys: keys, purpose: .popScore(highest: highest), timeout: timeout)
    }

    /// Implements ZMPOP and BZMPOP. `first` is the index of the `numkeys` argument, which is 2 for BZMPOP.
    mutating func popFromFirstNonEmptySortedSet(keyCountAt first: Int) throws(RedisError) {
        let number = try countArgument(first, atLeast: 1, or: "numkeys should be greater than 0")
        guard number < arguments.count, first + number + 1 < arguments.count else { throw .syntax }
        let end = arguments[first + number + 1]
        guard end.equalsKeyword("min") || end.equalsKeyword("max") else { throw .syntax }
        let wanted = try parsePopCount(from: first + number + 2)
        let timeout = first == 2 ? try timeoutArgument(1) : 0
        let keys = Array(arguments[first + 1...first + number])
        for key in keys {
            guard let (index, object) = try findSortedSetForWrite(key) else { continue }
            reply.writeArrayHeader(2)
            reply.writeBulk(key)
            reply.writeArrayHeader(min(wanted, object.count))
            return popScoredMembers(
                key, at: index, object, highest: end.equalsKeyword("max"), count: wanted, nested: true)
        }
        guard first == 2, mayWait else { return reply.writeNullArray() }
        let purpose = BlockedCommandCondition.BlockedCommandKind.popScores(
            highest: end.equalsKeyword("max"), count: wanted)
        wait = BlockedCommandCondition(keys: keys, purpose: purpose, timeout: timeout)
    }

    // MARK: Reading

    mutating func countSortedSetMembers() throws(RedisError) {
        reply.writeInteger(try findSortedSetForRead(arguments[1])?.count ?? 0)
    }

    mutating func replyWithScore() throws(RedisError) {
        guard let score = try findSortedSetForRead(arguments[1])?.score(of: arguments[2]) else {
            return reply.writeNull()
        }
        reply.writeDouble(score)
    }

    mutating func replyWithScores() throws(RedisError) {
        let object = try findSortedSetForRead(arguments[1])
        reply.writeArrayHeader(arguments.count - 2)
        for index in 2..<arguments.count {
            if let score = object?.score(of: arguments[index]) {
                reply.writeDouble(score)
            } else {
                reply.writeNull()
            }
        }
    }

    mutating func replyWithRank(fromHighest: Bool) throws(RedisError) {
        guard let object = try findSortedSetForRead(arguments[1]), let score = object.score(of: arguments[2])
        else {
            return reply.writeNull()
        }
        let rank = object.tree.rank(of: arguments[2], score: score)
        reply.writeInteger(fromHighest ? object.count - 1 - rank : rank)
    }

    mutating func sampleSortedSetMembers() throws(RedisError) {
        guard arguments.count > 2 else {
            guard let object = try findSortedSetForRead(arguments[1]) else { return reply.writeNull() }
            return reply.writeBulk(object.table[dice.nextInt(below: object.count)].key)
        }
        let (count, withScores) = try parseSampleArguments(option: "withscores")
        guard let table = try findSortedSetForRead(arguments[1])?.table else {
            return reply.writeEmptyArray()
        }
        let sample = randomIndices(count, below: table.count)
        let nested = withScores && reply.isRESP3
        reply.writeArrayHeader(withScores && !nested ? sample.count * 2 : sample.count)
        for index in sample {
            if nested { reply.writeArrayHeader(2) }
            reply.writeBulk(table[index].key)
            if withScores { reply.writeDouble(table[index].value) }
        }
    }
}
