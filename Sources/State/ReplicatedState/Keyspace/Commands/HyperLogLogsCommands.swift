// PFADD, PFCOUNT, PFMERGE, PFDEBUG (Redis's hyperloglog.c). A HyperLogLog is replicated as a string, so the later of two
// concurrent changes wins.

extension Keyspace {
    private static let corrupted = RedisError(coded: "INVALIDOBJ Corrupted HLL object detected")

    /// Returns the HyperLogLog stored at item `index`, or nil if `index` is nil because the key doesn't exist.
    private func hyperLogLog(atItemIndex index: Int?) throws(RedisError) -> HyperLogLog? {
        guard let index else { return nil }
        guard let string = value(at: index).string else { throw .wrongType }
        guard let found = HyperLogLog(string) else {
            throw RedisError(coded: "WRONGTYPE Key is not a valid HyperLogLog string value.")
        }
        return found
    }

    /// Returns the HyperLogLog at item `index` for a command that may write, and converts its string to the mutable `raw` encoding.
    private mutating func hyperLogLogForWrite(atItemIndex index: Int?) throws(RedisError) -> HyperLogLog? {
        guard let index, let found = try hyperLogLog(atItemIndex: index) else { return nil }
        if case .text(let string) = value(at: index) {
            databases[selected].items[index].value.value = .raw(string)
        }
        return found
    }

    /// Returns the merged registers of the keys at the argument `positions`, and whether any of them uses the dense encoding.
    private mutating func mergedHyperLogLogRegisters(ofKeysAt positions: Range<Int>) throws(RedisError) -> (
        values: [UInt8], isDense: Bool
    ) {
        var values = [UInt8](repeating: 0, count: HyperLogLog.registers)
        var isDense = false
        for position in positions {
            guard let one = try hyperLogLog(atItemIndex: findItemIndexForRead(arguments[position])) else {
                continue
            }
            isDense = isDense || one.isDense
            do throws(HyperLogLog.CorruptEncoding) { try one.mergeRegisters(into: &values) } catch {
                throw Keyspace.corrupted
            }
        }
        return (values, isDense)
    }

    mutating func addToHyperLogLog() throws(RedisError) {
        let key = arguments[1]
        let existing = findItemIndex(key)
        var (sum, isChanged) = (
            try hyperLogLogForWrite(atItemIndex: existing) ?? HyperLogLog(), existing == nil
        )
        var isCorrupted = false
        for index in 2..<arguments.count where !isCorrupted {
            do throws(HyperLogLog.CorruptEncoding) {
                let isNew = try sum.add(arguments[index], sparseMaximum: settings.hyperLogLogSparseBytes)
                isChanged = isChanged || isNew
            } catch {
                isCorrupted = true
            }
        }
        // Store the elements added so far, even if the value then turned out to be corrupted.
        if isChanged {
            sum.invalidateCachedCount()
            storeHyperLogLog(sum, forKey: key, existingItemIndex: existing)
        }
        if isCorrupted { throw Keyspace.corrupted }
        if isChanged { notifyKeyEvent(.string, "pfadd", key) }
        reply.writeInteger(isChanged ? 1 : 0)
    }

    /// Stores the HyperLogLog under `key`. Unlike SET, this preserves the key's expiry.
    private mutating func storeHyperLogLog(
        _ sum: HyperLogLog, forKey key: ByteString, existingItemIndex index: Int?
    ) {
        let bytes = ByteString(sum.bytes)
        if let index { replaceValue(at: index, .raw(bytes)) } else { addItem(key, .raw(bytes)) }
        recordMutation(.editString(databaseQualifiedKey(key), bytes))
    }

    /// Implements PFCOUNT. Unlike Redis, it doesn't cache the count in the string, because that would be replicated as a write.
    mutating func executePFCOUNT() throws(RedisError) {
        if arguments.count == 2 {
            guard let one = try hyperLogLogForWrite(atItemIndex: findItemIndexForRead(arguments[1])) else {
                return reply.writeInteger(0)
            }
            if let count = one.cachedCount { return reply.writeInteger(Int(clamping: count)) }
            var values = [UInt8](repeating: 0, count: HyperLogLog.registers)
            do throws(HyperLogLog.CorruptEncoding) { try one.mergeRegisters(into: &values) } catch {
                throw Keyspace.corrupted
            }
            return reply.writeInteger(Int(clamping: HyperLogLog.estimateCardinality(registers: values)))
        }
        let values = try mergedHyperLogLogRegisters(ofKeysAt: 1..<arguments.count).values
        reply.writeInteger(Int(clamping: HyperLogLog.estimateCardinality(registers: values)))
    }

    mutating func mergeHyperLogLogs() throws(RedisError) {
        let (values, isDense) = try mergedHyperLogLogRegisters(ofKeysAt: 1..<arguments.count)
        let key = arguments[1]
        let existing = findItemIndex(key)
        var sum = try hyperLogLogForWrite(atItemIndex: existing) ?? HyperLogLog()
        do throws(HyperLogLog.CorruptEncoding) {
            if isDense { try sum.convertToDense() }
            for (number, value) in values.enumerated() where value > 0 {
                _ = try sum.raiseRegister(number, to: value, sparseMaximum: settings.hyperLogLogSparseBytes)
            }
        } catch {
            throw Keyspace.corrupted
        }
        sum.invalidateCachedCount()
        storeHyperLogLog(sum, forKey: key, existingItemIndex: existing)
        notifyKeyEvent(.string, "pfadd", key)
        reply.writeOK()
    }

    mutating func executePFDEBUG() throws(RedisError) {
        let word = arguments[1]
        let key = arguments[2]
        let index = findItemIndex(key)
        guard var sum = try hyperLogLogForWrite(atItemIndex: index) else {
            throw RedisError("The specified key does not exist")
        }
        let wasDense = sum.isDense
        do throws(HyperLogLog.CorruptEncoding) {
            if word.equalsKeyword("getreg") || word.equalsKeyword("todense") {
                try sum.convertToDense()
                if !wasDense { storeHyperLogLog(sum, forKey: key, existingItemIndex: index) }
            }
            if word.equalsKeyword("getreg") {
                var values = [UInt8](repeating: 0, count: HyperLogLog.registers)
                try sum.mergeRegisters(into: &values)
                reply.writeArrayHeader(values.count)
                for value in values { reply.writeInteger(Int(value)) }
            } else if word.equalsKeyword("todense") {
                reply.writeInteger(wasDense ? 0 : 1)
            } else if word.equalsKeyword("encoding") {
                reply.writeSimpleString(wasDense ? "dense" : "sparse")
            } else if word.equalsKeyword("decode") {
                if wasDense { return reply.writeError("ERR HLL encoding is not sparse") }
                reply.writeBulk(sum.sparseRunsDescription())
            } else {
                reply.writeError(
                    ByteString(Array("ERR Unknown PFDEBUG subcommand '".utf8) + word.bytes + [39]))
            }
        } catch {
            throw Keyspace.corrupted
        }
    }
}
