// ZUNION, ZINTER and ZDIFF (Redis's t_zset.c). The operands are sorted sets, or plain sets whose members have the score 1.

extension Keyspace {
    private enum ScoreAggregation {
        case sum, min, max

        func combine(_ a: Double, _ b: Double) -> Double {
            switch self {
            case .sum:
                // Opposite infinities add up to zero.
                let sum = a + b
                return sum.isNaN ? 0 : sum
            case .min: return b < a ? b : a
            case .max: return b > a ? b : a
            }
        }
    }

    private enum SortedSetOperand {
        case set(SetObject)
        case sorted(SortedSetObject)

        var count: Int {
            switch self {
            case .set(let set): set.count
            case .sorted(let sorted): sorted.count
            }
        }

        func score(of member: ByteString) -> Double? {
            switch self {
            case .set(let set): set.contains(member) ? 1 : nil
            case .sorted(let sorted): sorted.score(of: member)
            }
        }

        func forEachMemberAndScore(_ visit: (ByteString, Double) -> Void) {
            switch self {
            case .set(let set): set.forEachMember { visit($0, 1) }
            case .sorted(let sorted):
                for index in 0..<sorted.count { visit(sorted.table[index].key, sorted.table[index].value) }
            }
        }

        func isSameObject(as other: SortedSetOperand) -> Bool {
            switch (self, other) {
            case (.set(let a), .set(let b)): a === b
            case (.sorted(let a), .sorted(let b)): a === b
            case (.set, .sorted), (.sorted, .set): false
            }
        }
    }

    private struct SetOperationArguments {
        var operands: [(operand: SortedSetOperand?, weight: Double)] = []
        var aggregate = ScoreAggregation.sum
        var withScores = false
        var limit = 0
    }

    /// Implements ZUNION, ZINTER, ZDIFF and their variants. `first` is the index of the `numkeys` argument. If `stores` is true,
    /// the argument before `numkeys` names the key in which the result is stored.
    mutating func executeSortedSetOperation(
        _ operation: SetOperation, numKeysIndex first: Int, storesResult stores: Bool = false,
        onlyCounts: Bool = false
    ) throws(RedisError) {
        var combination = try parseSortedSetOperands(keyCountAt: first)
        try parseSetOperationOptions(
            into: &combination, operation: operation, from: first + 1 + combination.operands.count,
            storesResult: stores, onlyCounts: onlyCounts)
        let sizes = combination.operands.map { $0.operand?.count ?? 0 }
        let elements = operation == .intersection ? sizes.min() ?? 0 : sizes.reduce(0, +)
        if stores, deferToBackgroundIfLarge(touching: elements) { return }
        let result = combinedSortedSet(operation, combination, onlyCounts)
        if stores {
            result.convertToListpackIfSmall(settings)
            if storeResultOrDeleteKeyIfEmpty(.sorted(result), under: arguments[1], isEmpty: result.count == 0)
            {
                notifyKeyEvent(.sorted, "z\(operation.rawValue)store", arguments[1])
            }
            reply.writeInteger(result.count)
        } else if onlyCounts {
            reply.writeInteger(result.count)
        } else {
            var found: [(Double, ByteString)] = []
            result.tree.forEach(in: 0..<result.count) { found.append(($0, $1)) }
            writeScoredMembers(found, withScores: combination.withScores)
        }
    }

    private mutating func parseSortedSetOperands(keyCountAt first: Int) throws(RedisError)
        -> SetOperationArguments
    {
        let number = try integerArgument(first)
        guard number >= 1 else {
            throw RedisError("at least 1 input key is needed for '\(commandName)' command")
        }
        guard number <= arguments.count - (first + 1) else { throw .syntax }
        var combination = SetOperationArguments()
        for position in first + 1...first + Int(number) {
            switch findValueForRead(arguments[position]) {
            case nil: combination.operands.append((nil, 1))
            case .set(let set): combination.operands.append((.set(set), 1))
            case .sorted(let sorted): combination.operands.append((.sorted(sorted), 1))
            case .integer, .text, .raw, .list, .hash, .stream: throw .wrongType
            }
        }
        return combination
    }

    private func parseSetOperationOptions(
        into combination: inout SetOperationArguments, operation: SetOperation, from start: Int,
        storesResult stores: Bool,
        onlyCounts: Bool
    ) throws(RedisError) {
        var position = start
        let weighs = operation != .difference && !onlyCounts
        while position < arguments.count {
            let left = arguments.count - position
            if weighs, left >= combination.operands.count + 1, arguments[position].equalsKeyword("weights") {
                for index in combination.operands.indices {
                    position += 1
                    combination.operands[index].weight = try doubleArgument(
                        position, or: RedisError("weight value is not a float"))
                }
            } else if weighs, left >= 2, arguments[position].equalsKeyword("aggregate") {
                position += 1
                combination.aggregate = try parseScoreAggregation(arguments[position])
            } else if !stores, !onlyCounts, arguments[position].equalsKeyword("withscores") {
                combination.withScores = true
            } else if onlyCounts, left >= 2, arguments[position].equalsKeyword("limit") {
                position += 1
                combination.limit = try countArgument(position, atLeast: 0, or: "LIMIT can't be negative")
            } else {
                throw .syntax
            }
            position += 1
        }
    }

    private func parseScoreAggregation(_ word: ByteString) throws(RedisError) -> ScoreAggregation {
        if word.equalsKeyword("sum") { return .sum }
        if word.equalsKeyword("min") { return .min }
        if word.equalsKeyword("max") { return .max }
        throw .syntax
    }

    private func combinedSortedSet(
        _ operation: SetOperation, _ combination: SetOperationArguments, _ onlyCounts: Bool
    ) -> SortedSetObject {
        let result = SortedSetObject(hash: hash)
        // The result is converted to the listpack encoding only when it is stored.
        result.isListpack = false
        switch operation {
        case .union: computeUnion(combination, into: result)
        case .intersection: computeIntersection(combination, into: result)
        case .difference:
            guard let first = combination.operands.first?.operand else { return result }
            let others = combination.operands.dropFirst().compactMap(\.operand)
            if others.contains(where: { $0.isSameObject(as: first) }) { return result }
            first.forEachMemberAndScore { member, score in
                if !others.contains(where: { $0.score(of: member) != nil }) {
                    result.set(member, score, limits: settings)
                }
            }
        }
        return result
    }

    private func computeUnion(_ combination: SetOperationArguments, into result: SortedSetObject) {
        for (operand, weight) in operandsSortedBySize(combination) {
            operand?.forEachMemberAndScore { member, score in
                var weighted = score * weight
                if weighted.isNaN { weighted = 0 }
                if let old = result.score(of: member) {
                    weighted = combination.aggregate.combine(old, weighted)
                }
                result.set(member, weighted, limits: settings)
            }
        }
    }

    private func computeIntersection(_ combination: SetOperationArguments, into result: SortedSetObject) {
        let ordered = operandsSortedBySize(combination)
        guard let least = ordered.first, let first = least.operand else { return }
        let limit = combination.limit == 0 ? Int.max : combination.limit
        first.forEachMemberAndScore { member, score in
            guard result.count < limit else { return }
            var total = score * least.weight
            if total.isNaN { total = 0 }
            for (operand, weight) in ordered.dropFirst() {
                guard let other = operand?.score(of: member) else { return }
                total = combination.aggregate.combine(total, other * weight)
            }
            result.set(member, total, limits: settings)
        }
    }

    /// Returns the operands from smallest to largest, as Redis processes them, because floating-point sums depend on the order.
    private func operandsSortedBySize(_ combination: SetOperationArguments) -> [(
        operand: SortedSetOperand?, weight: Double
    )] {
        combination.operands.enumerated().sorted { a, b in
            let m = a.element.operand?.count ?? 0
            let n = b.element.operand?.count ?? 0
            return m == n ? a.offset < b.offset : m < n
        }.map(\.element)
    }
}
