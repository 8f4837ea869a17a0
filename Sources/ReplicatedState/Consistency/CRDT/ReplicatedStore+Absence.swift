// Replicas that aren't there: what is kept for them, and how long they are waited for.
//
// Theory of operation
//
//   A replica that ends in order says what its last change is (a farewell), and makes no more. Whoever has all of its
//   changes waits for it no longer, after a while in which it may be started again: it has left then, as a former epoch
//   has, is sealed and retired (ReplicatedStore+Seal.swift), and nothing has to be kept for it. Its last name stays,
//   so that the others know it when it comes back, in its next epoch and with all that it has.
//
//   One that has vanished may have changes that nobody else has, and come back with them in the same epoch. So it isn't
//   given up. But of the changes that only it may lack no more are kept than a part: beyond that it takes over a state.
//   And a hollow sum goes as soon as all that are there know of it, its own replica among them, since nobody else adds
//   to it.

import Primitives

/// What is known of replicas that can't be spoken to.
struct Absences: Sendable {
    struct Farewell: Sendable {
        /// The last change.
        var counter: UInt64
        /// When it came.
        var time: MonotonicTime
    }

    /// By their places, since when live replicas haven't been there.
    private(set) var since: [Int: MonotonicTime] = [:]
    /// Those that have been away for so long that no more is kept for them than must be.
    private(set) var away: Set<Int> = []
    var farewells: [ReplicaID: Farewell] = [:]

    mutating func note(_ absent: [Int], at time: MonotonicTime) {
        var now: [Int: MonotonicTime] = [:]
        for position in absent { now[position] = since[position] ?? time }
        since = now
        away = Set(now.filter { time - $0.value >= Limits.replicaReturnDuration }.keys)
    }

    mutating func forget(_ index: Int) {
        since[index] = nil
        away.remove(index)
    }
}

extension ReplicatedStore {
    /// - Parameter present: the replicas that can be spoken to now.
    package mutating func note(present: [ReplicaID], at time: MonotonicTime) {
        let absent = standings.indices.dropFirst().filter {
            isLive($0) && !present.contains(replicas.names[$0])
        }
        absences.note(absent, at: time)
    }

    // MARK: Farewells

    /// A replica has said that nothing comes of it after this change.
    mutating func hearFarewell(of replica: ReplicaID, after counter: UInt64, at time: MonotonicTime) {
        guard let position = replicas.position(of: replica), position != 0, isLive(position),
            absences.farewells[replica]?.counter != counter
        else { return }
        absences.farewells[replica] = Absences.Farewell(counter: counter, time: time)
    }

    /// Waits no longer for those that have ended, and of which all is here.
    ///
    /// - Returns: their names, for the durable log.
    mutating func takeFarewells(at time: MonotonicTime) -> [ReplicaID] {
        guard !absences.farewells.isEmpty else { return [] }
        var ended: [ReplicaID] = []
        for (name, farewell) in absences.farewells.sorted(by: { $0.key < $1.key }) {
            // One that has begun again, or that somebody has given up, is known to have left.
            guard let position = replicas.position(of: name), isLive(position), isLastName(position),
                seen[position] <= farewell.counter
            else {
                absences.farewells[name] = nil
                continue
            }
            guard absences.since[position] != nil, time - farewell.time >= Limits.replicaReturnDuration,
                seen[position] == farewell.counter
            else { continue }
            absences.farewells[name] = nil
            close(position)
            ended.append(name)
        }
        return ended
    }

    /// As the durable log has it.
    mutating func recoverEnd(of replica: ReplicaID) {
        if let position = replicas.position(of: replica), position != 0, isLive(position) { close(position) }
    }

    /// Those that aren't waited for by their own word, and how many changes they have made. It isn't known yet that
    /// all have heard it.
    var ended: [(name: ReplicaID, counter: UInt64)] {
        standings.indices.dropFirst().filter { standings[$0] == .left && mayReturn($0) }
            .map { (name: replicas.names[$0], counter: seen[$0]) }.sorted { $0.name < $1.name }
    }

    /// Whether a peer takes nothing of the replica any more.
    func knows(_ peer: ReplicaID, endOf replica: ReplicaID) -> Bool {
        guard let position = replicas.position(of: peer), let other = replicas.position(of: replica) else {
            return false
        }
        return closings[position]?[other] != nil
    }

    // MARK: Last names

    /// No later epoch of it is known.
    private func isLastName(_ index: Int) -> Bool {
        let name = replicas.names[index]
        return !replicas.names.contains { name.isSucceeded(by: $0) }
    }

    /// It has ended, and nobody has said that it won't come back.
    func mayReturn(_ index: Int) -> Bool {
        guard index != 0, isLastName(index), !removed.contains(replicas.names[index].hash) else {
            return false
        }
        switch standings[index] {
        case .left, .sealed: return true
        // Whoever was forgotten before the horizon is refused anyway.
        case .retired(let time): return time > horizon
        case .live, .free: return false
        }
    }

    /// Whether nothing else is known here of the replica, in no epoch.
    func isOnlyName(_ index: Int) -> Bool {
        let hash = replicas.names[index].hash
        return replicas.names.count { $0.hash == hash } == 1
    }
}

extension Limits {
    /// What a replica has to come back before others wait for it no longer, or keep less for it.
    static let replicaReturnDuration = MonotonicTime.Duration.seconds(10)
    /// Changes that are kept, as they lie in memory, where only replicas lack them that are away.
    static let absentLogBytesMaximum = 4 << 20
    /// How many more changes a replica without others keeps until it looks for those that nobody needs.
    static let loneLogBytes = 1 << 20
}
