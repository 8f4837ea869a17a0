// Computes a digest of a keyspace, for checking whether two keyspaces have the same contents.

extension Keyspace {
    /// Returns a digest of all databases as 40 hexadecimal digits, which are all zero if there is no data. The digest depends on
    /// order only where users can observe it.
    package func hexDigestOfAllData() -> [UInt8] {
        var total = OrderIndependentDigest()
        for (number, database) in databases.enumerated() {
            for index in 0..<database.items.count {
                let entry = database.items[index]
                var own = OrderIndependentDigest()
                own.add([ByteString(DecimalText.bytes(of: Int64(number))), entry.key])
                own.add(Keyspace.valueDigest(entry.value.value))
                own.add([
                    entry.value.expiry == Item.never
                        ? "-" : ByteString(DecimalText.bytes(of: entry.value.expiry))
                ])
                total.add(own)
            }
        }
        // Hash the catalog's entries (users and functions) as ordinary keys, because release 0.1.0 sees them as keys.
        for (key, value) in catalog.entries {
            var own = OrderIndependentDigest()
            own.add([ByteString(String(UserAndFunctionCatalog.database)), ByteString(Array(key.bytes[2...]))])
            own.add(Keyspace.valueDigest(Value(string: value)))
            own.add(["-"])
            total.add(own)
        }
        return total.hexDigits
    }

    /// The digest of one key's value.
    func hexDigest(ofKey key: ByteString) -> [UInt8] {
        guard let item = databases[selected].items[key] else { return OrderIndependentDigest().hexDigits }
        return Keyspace.valueDigest(item.value).hexDigits
    }

    private static func valueDigest(_ value: Value) -> OrderIndependentDigest {
        var sum = OrderIndependentDigest()
        switch value {
        case .integer, .text, .raw: sum.add(["string", value.string ?? .empty])
        case .list(let list):
            for index in 0..<list.ring.count {
                sum.add(["list", ByteString(DecimalText.bytes(of: Int64(index))), list.ring[index]])
            }
        case .hash(let hash):
            for index in 0..<hash.table.count {
                sum.add(["hash", hash.table[index].key, hash.table[index].value])
            }
        case .set(let set): set.forEachMember { sum.add(["set", $0]) }
        case .sorted(let sorted):
            for index in 0..<sorted.table.count {
                let score = ByteString(DecimalText.formatScore(sorted.table[index].value))
                sum.add(["zset", sorted.table[index].key, score])
            }
        case .stream(let stream):
            sum.add(["stream", stream.last.bytes])
            for index in 0..<stream.count { sum.add([stream[index].id.bytes] + stream[index].words) }
            for group in stream.sortedGroups {
                for record in group.allRecords() {
                    sum.add([
                        ByteString(
                            Mutation.encoded([
                                record.withoutTime.asMutation(streamKey: "", groupName: group.name)
                            ]))
                    ])
                }
            }
        }
        return sum
    }
}

/// An order-independent digest: the sum of hashes computed with fixed hash keys.
private struct OrderIndependentDigest {
    private var (high, low): (UInt64, UInt64) = (0, 0)

    mutating func add(_ parts: [ByteString]) {
        var bytes: [UInt8] = []
        for part in parts {
            bytes += DecimalText.bytes(of: Int64(part.count)) + [UInt8(ascii: ":")] + part.bytes
        }
        bytes.withUnsafeBytes {
            high &+= SeededHash(k0: 1, k1: 2).hash($0)
            low &+= SeededHash(k0: 3, k1: 4).hash($0)
        }
    }

    mutating func add(_ other: OrderIndependentDigest) { add([ByteString(other.hexDigits)]) }

    var hexDigits: [UInt8] {
        let digits = Array("0123456789abcdef".utf8)
        var text = [UInt8](repeating: digits[0], count: 8)
        for word in [high, low] {
            for shift in stride(from: 60, through: 0, by: -4) {
                text.append(digits[Int(word >> UInt64(shift) & 15)])
            }
        }
        return text
    }
}
