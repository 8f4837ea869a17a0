// Garbage collection of metadata that every replica has seen: see `GarbageCollectionQueue`.

extension ReplicatedStore {
    /// Records the version vector that another replica reports, and collects garbage.
    ///
    /// The report is ignored while it counts changes of the reporting replica that this store hasn't received. Such a change may
    /// be a removal that the reporting replica made before it had seen everything in the vector.
    package mutating func recordPeerVersion(_ version: VersionVector, of replica: ReplicaID) {
        guard let position = registerReplica(replica), position != 0, seen[position] >= version[replica]
        else {
            return
        }
        for entry in version.entries {
            guard let other = replicas.position(of: entry.replica), seen[other] >= entry.counter else {
                continue
            }
            raiseSeenCounter(of: position, forOrigin: other, to: entry.counter)
        }
        if coversAllSeenChanges(version) {
            // Retired replicas have left, and version vectors no longer list them. A peer that has seen all changes of the
            // unretired replicas has also seen those of the retired ones. The reason is that each retired replica was closed by a
            // `seal` change that depends on all of that replica's changes, and every chain of such seals ends at an unretired
            // replica.
            for (other, standing) in standings.enumerated() where standing.isRetired {
                raiseSeenCounter(of: position, forOrigin: other, to: .max)
            }
        }
        collectGarbage()
    }

    /// Returns whether a version vector covers every change that this store has seen. Ignores retired replicas, which version
    /// vectors omit.
    private func coversAllSeenChanges(_ version: VersionVector) -> Bool {
        seen.indices.allSatisfy {
            seen[$0] == 0 || !standings[$0].hasContext || version[replicas.names[$0]] >= seen[$0]
        }
    }

    /// Garbage-collects the metadata and logged deltas that every live replica has seen. Some data that only absent replicas
    /// still lack may be dropped too.
    package mutating func collectGarbage() {
        markRestartedOrRemovedReplicasAsLeft()
        for index in seen.indices {
            log.dropRecords(ofOrigin: index, upTo: highestCounterSeenByAll(ofReplica: index))
        }
        let away = absences.away
        if !away.isEmpty {
            for index in seen.indices {
                log.dropRecords(
                    ofOrigin: index, upTo: highestCounterSeenByAll(ofReplica: index, exceptReplicas: away),
                    keepingBytes: absentLogBytesMaximum)
            }
        }
        // Trim the logs first, and only then drop departed replicas from the version vectors (retire them). A peer that needs a
        // retired replica's changes then finds none in the logs.
        retireReplicasWithAcknowledgedSeals()
        if away.isEmpty { unsettled.resumeDeferredCollection() }
        for _ in 0..<2 {
            unsettled.closeOpenGeneration(seenCounters: seen)
            guard !unsettled.closed.isEmpty else { return }
            if isSeenByAllReplicas(counters: unsettled.bound) {
                for key in unsettled.takeClosedGeneration() where !unsettled.open.contains(key) {
                    collectKeyGarbage(key)
                }
            } else if !away.isEmpty, isSeenByAllReplicas(counters: unsettled.bound, exceptReplicas: away) {
                for key in unsettled.takeClosedGeneration() where !unsettled.open.contains(key) {
                    collectKeyGarbage(key, absentReplicas: away)
                }
            } else {
                return
            }
        }
    }

    /// Returns how many changes of the replica at `index` every live replica is known to have seen. The replicas in `away` aren't
    /// considered.
    private func highestCounterSeenByAll(ofReplica index: Int, exceptReplicas away: Set<Int> = []) -> UInt64 {
        var least = seen[index]
        for other in seen.indices.dropFirst() where isLive(replicaAt: other) && !away.contains(other) {
            least = min(least, index < contexts[other].count ? contexts[other][index] : 0)
        }
        return least
    }

    private func isSeenByAllReplicas(counters bound: [UInt64], exceptReplicas away: Set<Int> = []) -> Bool {
        for other in seen.indices.dropFirst() where isLive(replicaAt: other) && !away.contains(other) {
            for (index, counter) in bound.enumerated() where counter > 0 {
                guard index < contexts[other].count, contexts[other][index] >= counter else { return false }
            }
        }
        return true
    }

    private mutating func collectKeyGarbage(_ key: ByteString) {
        guard let index = entries.index(of: key), !entries[index].value.isPlain else { return }
        modifyEntry(at: index) { $0.dropRemovedSumsAndUnusedExpiry() }
    }

    /// Garbage-collects part of a key's metadata while the replicas in `away` are absent. Drops a running sum of increments if a
    /// present replica made it and all its increments have been removed. Retains the key's other metadata.
    private mutating func collectKeyGarbage(_ key: ByteString, absentReplicas away: Set<Int>) {
        guard let index = entries.index(of: key), !entries[index].value.isPlain else { return }
        let present = Set(standings.indices.filter { isLive(replicaAt: $0) && !away.contains($0) })
        guard modifyEntry(at: index, { $0.dropFullyRemovedCounterSums { present.contains($0) } }) else {
            return
        }
        if !entries[index].value.isPlain, entries[index].value.contents.hasInvisibleData {
            unsettled.deferCollection(key)
        }
    }
}

extension CRDTKeyEntry.Contents {
    fileprivate mutating func dropRemovedSumsAndUnusedExpiry() {
        dropFullyRemovedCounterSums { _ in true }
        if kind == nil { expiry = nil }
    }

    /// Drops the running sums whose increments have all been removed. `isOf` selects, by index, the replicas whose sums may be dropped.
    fileprivate mutating func dropFullyRemovedCounterSums(ofReplicasWhere isOf: (Int) -> Bool) {
        string?.dropFullyRemovedCounterSums(ofReplicasWhere: isOf)
        if string?.isEmpty ?? false { string = nil }
        for field in hash.names where hash[field]?.hasFullyRemovedSum ?? false {
            hash.modifyCell(field) { $0.dropFullyRemovedCounterSums(ofReplicasWhere: isOf) }
        }
        for member in scores.names where scores[member]?.hasFullyRemovedSum ?? false {
            scores.modifyCell(member) { $0.dropFullyRemovedCounterSums(ofReplicasWhere: isOf) }
        }
    }
}

extension CRDTCell {
    fileprivate var hasFullyRemovedSum: Bool {
        if case .many(let parts) = self { return parts.sums.contains { $0.isFullyRemoved } }
        return false
    }

    fileprivate mutating func dropFullyRemovedCounterSums(ofReplicasWhere isOf: (Int) -> Bool) {
        guard case .many(var parts) = self else { return }
        parts.sums.removeAll { $0.isFullyRemoved && isOf($0.start.replica) }
        self = CRDTCell(parts)
    }
}
