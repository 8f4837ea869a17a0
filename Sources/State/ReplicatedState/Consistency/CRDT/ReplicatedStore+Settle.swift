// Garbage collection of metadata that every replica has seen: see `GarbageCollectionQueue`.

extension ReplicatedStore {
    /// Records the version vector that another replica reports, and collects garbage.
    ///
    /// The report is ignored until the reporter's own changes in that vector have arrived. Those changes may include removals
    /// that hadn't observed the whole vector.
    package mutating func observe(_ version: VersionVector, of replica: ReplicaID) {
        guard let position = intern(replica), position != 0, seen[position] >= version[replica] else {
            return
        }
        for entry in version.entries {
            guard let other = replicas.position(of: entry.replica), seen[other] >= entry.counter else {
                continue
            }
            raiseContext(of: position, other, to: entry.counter)
        }
        if hasSeenAll(version) {
            // A peer that has seen all changes of unretired replicas has also seen the retired replicas' changes, because each
            // chain of seals ends at an unretired replica.
            for (other, standing) in standings.enumerated() where standing.isRetired {
                raiseContext(of: position, other, to: .max)
            }
        }
        collectGarbage()
    }

    /// Returns whether a version vector covers every change that this store has seen.
    private func hasSeenAll(_ version: VersionVector) -> Bool {
        seen.indices.allSatisfy {
            seen[$0] == 0 || !standings[$0].hasContext || version[replicas.names[$0]] >= seen[$0]
        }
    }

    /// Garbage-collects the metadata and logged deltas that every replica has seen.
    package mutating func collectGarbage() {
        markSupersededEpochs()
        for index in seen.indices { log.drop(of: index, upTo: stableCounter(of: index)) }
        let away = absences.away
        if !away.isEmpty {
            for index in seen.indices {
                log.drop(
                    of: index, upTo: stableCounter(of: index, besides: away), leaving: absentLogBytesMaximum)
            }
        }
        // Retire replicas after trimming the logs, so that a peer that needs a retired replica's changes finds none.
        retire()
        if away.isEmpty { unsettled.resumeDeferred() }
        for _ in 0..<2 {
            unsettled.closeGeneration(seen)
            guard !unsettled.closed.isEmpty else { return }
            if isSeenByAllReplicas(unsettled.bound) {
                for key in unsettled.takeClosedGeneration() where !unsettled.open.contains(key) {
                    dropInvisibleData(key)
                }
            } else if !away.isEmpty, isSeenByAllReplicas(unsettled.bound, besides: away) {
                for key in unsettled.takeClosedGeneration() where !unsettled.open.contains(key) {
                    dropInvisibleData(key, besides: away)
                }
            } else {
                return
            }
        }
    }

    /// Returns the highest counter of a replica that all other live replicas, except those in `away`, are known to have seen.
    private func stableCounter(of index: Int, besides away: Set<Int> = []) -> UInt64 {
        var least = seen[index]
        for other in seen.indices.dropFirst() where isLive(other) && !away.contains(other) {
            least = min(least, index < contexts[other].count ? contexts[other][index] : 0)
        }
        return least
    }

    private func isSeenByAllReplicas(_ bound: [UInt64], besides away: Set<Int> = []) -> Bool {
        for other in seen.indices.dropFirst() where isLive(other) && !away.contains(other) {
            for (index, counter) in bound.enumerated() where counter > 0 {
                guard index < contexts[other].count, contexts[other][index] >= counter else { return false }
            }
        }
        return true
    }

    private mutating func dropInvisibleData(_ key: ByteString) {
        guard let index = entries.index(of: key), !entries[index].value.isPlain else { return }
        changeEntry(at: index) { $0.dropInvisibleData() }
    }

    /// Garbage-collects a key while some replicas are absent: drops only the fully removed sums of present replicas, and retains
    /// its other metadata.
    private mutating func dropInvisibleData(_ key: ByteString, besides away: Set<Int>) {
        guard let index = entries.index(of: key), !entries[index].value.isPlain else { return }
        let present = Set(standings.indices.filter { isLive($0) && !away.contains($0) })
        guard changeEntry(at: index, { $0.dropInvisibleData { present.contains($0) } }) else { return }
        if !entries[index].value.isPlain, entries[index].value.contents.hasInvisibleData {
            unsettled.deferCollection(key)
        }
    }
}

extension Entry.Contents {
    fileprivate mutating func dropInvisibleData() {
        dropInvisibleData { _ in true }
        if kind == nil { expiry = nil }
    }

    /// Drops the fully removed sums of the replicas that `isOf` selects.
    fileprivate mutating func dropInvisibleData(of isOf: (Int) -> Bool) {
        string?.dropInvisibleData(of: isOf)
        if string?.isEmpty ?? false { string = nil }
        for field in hash.names where hash[field]?.hasFullyRemovedSum ?? false {
            hash.modifyCell(field) { $0.dropInvisibleData(of: isOf) }
        }
        for member in scores.names where scores[member]?.hasFullyRemovedSum ?? false {
            scores.modifyCell(member) { $0.dropInvisibleData(of: isOf) }
        }
    }
}

extension Cell {
    fileprivate var hasFullyRemovedSum: Bool {
        if case .many(let parts) = self { return parts.sums.contains { $0.isFullyRemoved } }
        return false
    }

    fileprivate mutating func dropInvisibleData(of isOf: (Int) -> Bool) {
        guard case .many(var parts) = self else { return }
        parts.sums.removeAll { $0.isFullyRemoved && isOf($0.start.replica) }
        self = Cell(parts)
    }
}
