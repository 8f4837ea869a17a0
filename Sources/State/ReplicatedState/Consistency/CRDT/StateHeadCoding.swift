// Encodes the header of a serialized store: the changes that each replica has seen, and the replicas that have left.

import Primitives

extension ReplicatedStore {
    func encodeStreamHeader(into out: inout CompactWriter, keyCount: Int) {
        let times = [clock.latest, birth, lastSeal, horizon]
        out.writeVarint(UInt64(keyCount))
        for time in times { out.writeVarint(time.raw) }
        out.writeVarint(UInt64(forgotten.count))
        for hash in forgotten.keys.sorted() {
            ReplicaID(hash: hash, epoch: forgotten[hash] ?? 0).encode(into: &out)
        }
        out.writeVarint(UInt64(removed.count))
        for hash in removed.sorted() { out.writeFixedUInt64(hash) }
        out.writeVarint(UInt64(standings.count))
        for (index, standing) in standings.enumerated() {
            standing.encode(into: &out, seen: seen[index])
            if standing == .free { continue }
            replicas.names[index].encode(into: &out)
            out.writeVarint(seen[index])
        }
        for (index, standing) in standings.enumerated() where standing.hasContext {
            for (other, counter) in seen.enumerated() where standings[other] != .free {
                // `context` holds, for each replica, the highest change counter that the replica at `index` has seen from it.
                // Encode how far that counter lags behind this store's own, because the lag is usually zero.
                let context = index == 0 ? seen : contexts[index]
                out.writeVarint(counter - min(counter, other < context.count ? context[other] : 0))
            }
        }
    }
}

extension ReplicaLifecycle {
    private enum EncodedCase: UInt8 { case free, live, left, sealed, retired }

    var hasContext: Bool {
        switch self {
        case .live, .left, .sealed: true
        case .retired, .free: false
        }
    }

    fileprivate func encode(into out: inout CompactWriter, seen: UInt64) {
        switch self {
        case .free: out.writeByte(EncodedCase.free.rawValue)
        case .live: out.writeByte(EncodedCase.live.rawValue)
        case .left: out.writeByte(EncodedCase.left.rawValue)
        case .sealed(let by, let counter, let time):
            out.writeByte(EncodedCase.sealed.rawValue)
            // `counter` numbers the last change of a departed replica, as the others have agreed. The counter may be zero if more
            // changes were found later. Decoders reject zero, so encode zero as `seen + 1`. That is unambiguous, because
            // `counter` never exceeds `seen`.
            let end: UInt64 = counter == 0 ? seen + 1 : counter
            for number in [UInt64(by.replica), by.counter, end, time.raw] { out.writeVarint(number) }
        case .retired(let time):
            out.writeByte(EncodedCase.retired.rawValue)
            out.writeVarint(time.raw)
        }
    }

    fileprivate init(from reader: inout CompactReader, count: Int) throws(CompactDecodingError) {
        let byte = try reader.readByte()
        guard let code = EncodedCase(rawValue: byte) else {
            throw .unknown(what: "standing", value: UInt64(byte))
        }
        switch code {
        case .free: self = .free
        case .live: self = .live
        case .left: self = .left
        case .sealed:
            let position = try reader.readVarint()
            guard position < UInt64(count) else { throw .unknown(what: "replica", value: position) }
            let by = CompactChangeID(Int(position), try reader.readChangeCounter())
            self = .sealed(
                by: by, at: try reader.readChangeCounter(),
                time: HybridTimestamp(raw: try reader.readVarint()))
        case .retired: self = .retired(time: HybridTimestamp(raw: try reader.readVarint()))
        }
    }
}

extension StateStreamDecoder.Header {
    init(from reader: inout CompactReader) throws(CompactDecodingError) {
        let keys = try reader.readVarint()
        guard keys <= 1 << 40 else { throw .tooLarge(what: "keys", count: keys) }
        keyCount = Int(keys)
        time = HybridTimestamp(raw: try reader.readVarint())
        birth = HybridTimestamp(raw: try reader.readVarint())
        lastSeal = HybridTimestamp(raw: try reader.readVarint())
        horizon = HybridTimestamp(raw: try reader.readVarint())
        forgotten = []
        removed = []
        for _ in 0..<(try reader.readItemCount(of: "forgotten replicas", minimumItemSize: 9)) {
            forgotten.append(try ReplicaID(from: &reader))
        }
        for _ in 0..<(try reader.readItemCount(of: "removed replicas", minimumItemSize: 8)) {
            removed.append(try reader.readFixedUInt64())
        }
        replicas = []
        seen = []
        standings = []
        contexts = []
        let count = try reader.readItemCount(of: "replicas")
        guard count > 0, count <= Limits.storeReplicasMaximum else {
            throw .tooLarge(what: "replicas", count: UInt64(count))
        }
        for _ in 0..<count { try decodeReplica(&reader, count) }
        try requireLiveOwnerAndUniqueReplicas(errorOffset: reader.offset)
        for standing in standings { contexts.append(try decodeCausalContext(of: standing, &reader)) }
    }

    private mutating func decodeReplica(_ reader: inout CompactReader, _ count: Int)
        throws(CompactDecodingError)
    {
        let standing = try ReplicaLifecycle(from: &reader, count: count)
        standings.append(standing)
        let name = standing == .free ? ReplicaIndexTable.nobody : try ReplicaID(from: &reader)
        replicas.append(name)
        let counter = standing == .free ? 0 : try reader.readVarint()
        guard counter <= CompactChangeID.counterMaximum else {
            throw .tooLarge(what: "counter", count: counter)
        }
        seen.append(counter)
        if case .sealed(let by, counter + 1, let time) = standing {
            standings[standings.count - 1] = .sealed(by: by, at: 0, time: time)
        }
    }

    private func requireLiveOwnerAndUniqueReplicas(errorOffset offset: Int) throws(CompactDecodingError) {
        let named = replicas.indices.filter { standings[$0] != .free }
        guard standings[0] == .live, Set(named.map { replicas[$0] }).count == named.count else {
            throw .notCanonical(at: offset)
        }
    }

    private func decodeCausalContext(
        of standing: ReplicaLifecycle, _ reader: inout CompactReader
    ) throws(CompactDecodingError) -> [UInt64] {
        guard standing.hasContext else { return [] }
        var context = seen
        for (other, counter) in seen.enumerated() where standings[other] != .free {
            let behind = try reader.readVarint()
            guard behind <= counter else { throw .tooLarge(what: "counter", count: behind) }
            context[other] = counter - behind
        }
        return context
    }
}
