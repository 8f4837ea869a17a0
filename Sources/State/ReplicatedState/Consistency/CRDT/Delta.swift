// Deltas, which carry the changes of one or more commands to other replicas.

import Primitives

/// A batch of consecutive changes that one replica has made, numbered `from` through `to`. Each change is one operation.
package struct Delta: Hashable, Sendable {
    package static let version: UInt8 = 1

    package let origin: ReplicaID
    /// The counter of the first operation. A replica's counters start at 1.
    package let from: UInt64
    package let time: HybridTimestamp
    /// The entries of the origin's version vector that have changed since its previous delta, sorted by replica. The origin
    /// itself isn't included. The first delta after a restart also lists the unchanged entries.
    package let dependencies: VersionVector
    let operations: [CRDTOperation]
    /// The sorted replicas that the delta refers to, except its origin.
    let others: [ReplicaID]
    /// The sorted replicas in `others` that the delta's author already knew to be sealed. A replica is sealed once it has left
    /// and the others have agreed on its last change.
    let sealed: [ReplicaID]

    package var to: UInt64 { from &+ UInt64(operations.count) &- 1 }

    init(
        origin: ReplicaID, from: UInt64, time: HybridTimestamp, dependencies: VersionVector,
        operations: [CRDTOperation], namesOthers: Bool = true, isSealed: (ReplicaID) -> Bool = { _ in false }
    ) {
        self.origin = origin
        self.from = from
        self.time = time
        self.dependencies = dependencies
        self.operations = operations
        others = Delta.referencedReplicas(
            excluding: origin, dependencies: dependencies, operations: namesOthers ? operations : [])
        sealed = others.filter(isSealed)
    }
}

extension Delta {
    package func encoded() -> [UInt8] { encoded(prependingOperations: [], count: 0) }

    /// Encodes the delta with additional operations in front.
    ///
    /// - Parameter strings: `count` already encoded operations, which precede the delta's own and refer to no replica.
    func encoded(prependingOperations strings: [UInt8], count: Int) -> [UInt8] {
        let table = replicaTable()
        var out = CompactWriter()
        out.bytes.reserveCapacity(64 + strings.count + operations.count * 32)
        out.writeByte(Delta.version)
        origin.encode(into: &out)
        out.writeVarint(from)
        out.writeVarint(time.raw)
        out.writeVarint(UInt64(table.count - 1))
        for replica in table.dropFirst() {
            replica.encode(into: &out, flagBit: !sealed.isEmpty && sealed.contains(replica))
        }
        out.writeVarint(UInt64(dependencies.entries.count))
        for entry in dependencies.entries { Dot(entry.replica, entry.counter).encode(into: &out, table) }
        out.writeVarint(UInt64(count + operations.count))
        out.bytes += strings
        for operation in operations { operation.encode(into: &out, table) }
        return out.bytes
    }

    /// Returns the replica that made the delta, followed by the other replicas that the delta refers to, in sorted order.
    private func replicaTable() -> [ReplicaID] { [origin] + others }

    private static func referencedReplicas(
        excluding origin: ReplicaID, dependencies: VersionVector, operations: [CRDTOperation]
    ) -> [ReplicaID] {
        var others: [ReplicaID] = dependencies.entries.map(\.replica)
        for operation in operations {
            operation.forEachReferencedReplica { if $0 != origin, !others.contains($0) { others.append($0) } }
        }
        if others.count > 1 { others.sort() }
        return others
    }

    package init(encoded bytes: [UInt8]) throws(CompactDecodingError) {
        var reader = CompactReader(bytes)
        let version = try reader.readByte()
        guard version == Delta.version else { throw .unknown(what: "version", value: UInt64(version)) }
        let origin = try ReplicaID(from: &reader)
        let from = try reader.readChangeCounter()
        let time = HybridTimestamp(raw: try reader.readVarint())
        var table = [origin]
        var sealed: [ReplicaID] = []
        for _ in 0..<(try reader.readItemCount(of: "replicas", minimumItemSize: 9)) {
            let (replica, isMarked) = try ReplicaID.decodeWithFlagBit(from: &reader)
            if isMarked { sealed.append(replica) }
            guard replica != origin, table.count == 1 || table[table.count - 1] < replica else {
                throw .notCanonical(at: reader.offset)
            }
            table.append(replica)
        }
        guard table.count <= Limits.storeReplicasMaximum else {
            throw .tooLarge(what: "replicas", count: UInt64(table.count))
        }
        var dependencies = VersionVector()
        var previous: ReplicaID?
        for _ in 0..<(try reader.readItemCount(of: "dependencies", minimumItemSize: 2)) {
            let dot = try Dot(from: &reader, table)
            guard dot.replica != origin, previous.map({ $0 < dot.replica }) ?? true else {
                throw .notCanonical(at: reader.offset)
            }
            dependencies[dot.replica] = dot.counter
            previous = dot.replica
        }
        let count = try reader.readItemCount(of: "operations")
        guard count > 0, from &+ UInt64(count) <= CompactChangeID.counterMaximum else {
            throw .tooLarge(what: "operations", count: UInt64(count))
        }
        var operations: [CRDTOperation] = []
        operations.reserveCapacity(count)
        for _ in 0..<count { operations.append(try CRDTOperation(from: &reader, table)) }
        try reader.requireEnd()
        self.init(
            origin: origin, from: from, time: time, dependencies: dependencies, operations: operations
        ) { sealed.contains($0) }
        // Reject a table with unused replicas, because that would be a second encoding of the same delta.
        guard replicaTable() == table else { throw .notCanonical(at: 0) }
    }
}
