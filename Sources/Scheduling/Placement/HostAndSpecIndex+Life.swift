// Failure detection for hosts. A host is "awaited" while this host expects heartbeats from it, and only an awaited host's silence
// counts as a sign of failure. `HeartbeatSchedule` describes how awaited hosts are probed.
//
// If many hosts fall silent together, a network failure or overload is more likely than the death of them all. The silent hosts
// then keep their instances for a while. Afterwards, their instances are released for rescheduling one host at a time.

import Identity
import Primitives
import Workloads

extension HostAndSpecIndex {
    /// Scales a duration with the number of hosts, because hosts of earlier releases send heartbeats less often in a large domain.
    private func scaledForLegacyHeartbeatRate(_ duration: MonotonicTime.Duration) -> MonotonicTime.Duration {
        let most = Limits.heartbeatsPerSecond
        return duration * max(most, UInt64(hosts.count)) / most
    }

    /// Returns how long a host may be silent before it is presumed dead. The time doubles after the host was wrongly presumed
    /// dead, so that an unstable link doesn't reschedule its workloads repeatedly.
    private func heartbeatTimeout(for known: KnownHost) -> MonotonicTime.Duration {
        let isUnsteady = known.falseAlarmAt.map { known.heardAt - $0 < Limits.unsteadyDuration } ?? false
        let isPaced = known.beats == 0 || earlier.contains(known.hostStatus.host)
        let usual =
            isPaced ? scaledForLegacyHeartbeatRate(Limits.hostSilenceTimeout) : Limits.hostSilenceTimeout
        return usual * max(slowdown, known.slowdown, isUnsteady ? 2 : 1)
    }

    /// Starts awaiting a host's heartbeat, and measures its silence from `time`.
    mutating func startAwaitingHeartbeat(from host: String, since time: MonotonicTime) {
        guard var known = hosts[host] else { return }
        known.heardAt = time
        known.silenceLimit = heartbeatTimeout(for: known)
        hosts[host] = known
        awaited.insert(host)
    }

    mutating func recordHeartbeat(
        _ host: String, beat: UInt64, of run: UInt64?, _ usages: [Slot: WorkloadAutoscaler.Usage],
        at now: MonotonicTime
    ) -> Bool {
        guard let known = hosts[host], known.beat != beat else { return false }
        // Heartbeats and hosts' status reports travel separately. If the sender's runner has restarted and its new report hasn't
        // arrived, store the heartbeat for later. Counting the heartbeat now would keep the instances in the previous runner's
        // report assigned to that host.
        if let run, run != known.hostStatus.begun {
            hosts[host]?.earlyBeat = (run, beat, now)
            return false
        }
        let wasAlive = isAlive(host, at: now)
        hosts[host]?.usages = usages
        hosts[host]?.beat = beat
        hosts[host]?.beats += 1
        hosts[host]?.hasRestarted = false
        if known.beats + 1 == HostAndSpecIndex.surelyLiving { rememberSlotsSeenServing(in: known.hostStatus) }
        let usual = Limits.hostSilenceTimeout
        if known.beats > 0, !known.hasRestarted, awaited.contains(host),
            (usual..<usual * 2).contains(now - known.heardAt)
        {
            hosts[host]?.falseAlarmAt = now
        }
        startAwaitingHeartbeat(from: host, since: now)
        if neighbours?.contains(host) == false, !earlier.contains(host) { awaited.remove(host) }
        anyHeardAt = now
        return known.beats == 0 || !wasAlive || dead.contains(host)
    }

    func isAlive(_ host: String, at now: MonotonicTime) -> Bool {
        guard let known = hosts[host] else { return false }
        return now < known.deadline || !awaited.contains(host)
    }

    /// Whether this host knows of other hosts, but hasn't received a heartbeat from any of them yet.
    var isAwaitingFirstHeartbeat: Bool { !absent.isEmpty && hasReceivedNoHeartbeats }
    var hasReceivedNoHeartbeats: Bool { !hosts.isEmpty && hosts.values.allSatisfy { $0.beats == 0 } }

    // MARK: Compensating for this host's own delays

    /// Restarts the heartbeat timeouts after this host was stalled. Hosts that are presumed dead stay dead. If they were revived,
    /// their old instances would count as running again, and the replacements for those instances would be stopped.
    mutating func restartHeartbeatTimeouts(at now: MonotonicTime) {
        for host in awaited {
            startAwaitingHeartbeat(from: host, since: now)
            if dead.contains(host) { hosts[host]?.silenceLimit = .seconds(0) }
        }
    }

    mutating func setHeartbeatTimeoutMultiplier(to factor: UInt64) {
        defer { slowdown = factor }
        guard factor > slowdown else { return }
        for host in awaited.subtracting(dead) {
            guard let limit = hosts[host]?.silenceLimit else { continue }
            hosts[host]?.silenceLimit = max(limit, Limits.hostSilenceTimeout * factor)
        }
    }

    // MARK: The monitoring ring

    /// Returns the time at which a silent host is reported to all other hosts, or nil if the host is unknown or its heartbeat
    /// isn't awaited.
    func heartbeatOverdueTime(of host: String) -> MonotonicTime? {
        guard awaited.contains(host), let known = hosts[host] else { return nil }
        return max(known.heardAt, known.deadline.subtractingClamped(Limits.refutationDuration))
    }

    func isHeartbeatOverdue(_ host: String, at now: MonotonicTime) -> Bool {
        heartbeatOverdueTime(of: host).map { $0 <= now } ?? false
    }

    /// The hosts that this host is responsible for reporting: if the heartbeat of one becomes overdue, this host tells all other hosts.
    var reportableHosts: [String] {
        guard neighbours != nil else { return [] }
        return awaited.filter { !dead.contains($0) && !earlier.contains($0) && hosts[$0]?.beats != 0 }
    }

    /// Handles another host's report that `host` is silent.
    ///
    /// - Returns: whether this host has started awaiting its heartbeat as a result.
    mutating func handleSilenceReport(about host: String, at now: MonotonicTime) -> Bool {
        let since = (now + Limits.refutationDuration).subtractingClamped(Limits.hostSilenceTimeout)
        guard let known = hosts[host], !awaited.contains(host), known.heardAt <= since else { return false }
        startAwaitingHeartbeat(from: host, since: since)
        return true
    }

    /// Recomputes which hosts this host monitors, and chooses the hosts to probe. All hosts are arranged in a ring, and each host
    /// monitors its neighbours in that ring.
    ///
    /// - Parameter turn: a counter that increases by 1 with each call.
    /// - Returns: the hosts that the next heartbeat asks for a reply, or nil if every host monitors all others.
    mutating func updateNeighboursAndSelectProbes(localHost own: String, turn: UInt64, at now: MonotonicTime)
        -> Set<String>?
    {
        guard hosts.count > Limits.watchedHosts else {
            neighbours = nil
            for host in hosts.keys where !awaited.contains(host) {
                startAwaitingHeartbeat(from: host, since: now)
            }
            return nil
        }
        if ring.isEmpty {
            let slot = Slot(WorkloadName.domainStore)
            let start = HostRanking.rendezvousHash(ofHost: own, for: slot)
            ring = hosts.keys.map { (HostRanking.rendezvousHash(ofHost: $0, for: slot) &- start, $0) }.sorted(
                by: <
            ).map(\.1)
        }
        let chosen = Set(
            nearestResponsiveRingNeighbours(among: ring, at: now)
                + nearestResponsiveRingNeighbours(among: ring.reversed(), at: now))
        neighbours = chosen
        var further = chosen
        if turn % Limits.probeBeats == 0 {
            further.insert(ring[Int(turn / Limits.probeBeats % UInt64(ring.count))])
        }
        for host in further where !awaited.contains(host) { startAwaitingHeartbeat(from: host, since: now) }
        let lost = dead.sorted()
        let count = min(lost.count, Limits.askedDeadMaximum)
        let inTurn = (0..<count).map { lost[(Int(turn % UInt64(lost.count)) * count + $0) % lost.count] }
        return awaited.subtracting(dead).union(inTurn).subtracting(earlier)
    }

    /// Returns the nearest responsive hosts in one direction of the ring in which hosts monitor their neighbours. Each host on
    /// the way that has just fallen silent extends the result by two hosts, so that many adjacent silent hosts are found in a few
    /// rounds.
    private func nearestResponsiveRingNeighbours(among side: some Sequence<String>, at now: MonotonicTime)
        -> [String]
    {
        var (found, wanted) = ([String](), Limits.watchedHosts / 2)
        for host in side where !earlier.contains(host) {
            guard found.count < wanted else { break }
            if !isHeartbeatOverdue(host, at: now) {
                found.append(host)
            } else if let known = hosts[host], known.beats > 0, now - known.deadline < Limits.returnDuration {
                wanted += 2
            }
        }
        return found
    }

    // MARK: Declaring hosts dead

    /// The next time at which a silent host will be presumed dead, or at which a host that sends no heartbeats will lose the
    /// instances that are still reserved for it.
    var nextLivenessDeadline: MonotonicTime? {
        let reboot: MonotonicTime? = rebooting.compactMap { hosts[$0]?.heardAt }.min().map {
            $0 + Limits.rebootDuration
        }
        let next: MonotonicTime? = awaited.reduce(reboot) { next, name in
            dead.contains(name) ? next : .earlier(next, hosts[name]?.deadline)
        }
        return absent.reduce(next) { next, name in
            .earlier(
                next,
                held[name]
                    ?? hosts[name].map { $0.heardAt + scaledForLegacyHeartbeatRate(Limits.returnDuration) })
        }
    }

    mutating func updateLiveness(at now: MonotonicTime) {
        let dead = awaited.filter { !isAlive($0, at: now) }
        held = held.filter { dead.contains($0.key) && now < $0.value }
        staggerFailoverIfManyHostsSilent(dead.subtracting(self.dead), at: now)
        let absent = awaited.filter { name in
            held[name] != nil
                || hosts[name].map {
                    $0.beats == 0 && now - $0.heardAt < scaledForLegacyHeartbeatRate(Limits.returnDuration)
                }
                    == true
        }
        recomputeHostsPresumedRebooting(deadHosts: dead, at: now)
        guard dead != self.dead || absent != self.absent || areHostsChanged else { return }
        let living: Set<String> = Set(hosts.keys).subtracting(dead)
        for name in living.symmetricDifference(self.living).union(absent.symmetricDifference(self.absent)) {
            if let known = hosts[name] { markAssignedWorkloadsForRecheck(of: known.hostStatus) }
        }
        (self.living, self.dead, self.absent, areHostsChanged, changedAt) = (living, dead, absent, false, now)
    }

    private mutating func recomputeHostsPresumedRebooting(deadHosts dead: Set<String>, at now: MonotonicTime)
    {
        let awaited: Set<String> = dead.filter { name in
            guard let known = hosts[name], known.beats > 0 else { return false }
            return !known.hostStatus.details.returning.isEmpty && now - known.heardAt < Limits.rebootDuration
        }
        if awaited != rebooting { markAllWorkloadsForRecheck() }
        rebooting = awaited
    }

    /// Returns whether a live or rebooting host has asked to keep the workload, so that the host can run it again after a reboot.
    func isReservedByHostAcrossReboot(_ name: WorkloadName) -> Bool {
        living.union(rebooting).contains { hosts[$0]?.hostStatus.details.returning.contains(name) == true }
    }

    private mutating func staggerFailoverIfManyHostsSilent(_ lost: Set<String>, at now: MonotonicTime) {
        let heard: [String] = lost.filter { hosts[$0]?.beats != 0 }.sorted()
        guard !heard.isEmpty else { return }
        let silent: Int = awaited.count { name in
            guard let known = hosts[name], known.beats > 0 else { return false }
            return isHeartbeatOverdue(name, at: now) && now - known.deadline < Limits.massSilenceDuration
        }
        let isDeaf: Bool = now - anyHeardAt >= Limits.refutationDuration
        guard silent >= Limits.massSilenceHostsMinimum, silent * 3 > hosts.count + 1 || isDeaf else { return }
        let step = min(Limits.releaseIntervalMaximum, Limits.releaseDuration / UInt64(hosts.count))
        for host in heard {
            held[host] = max(held.values.max().map { $0 + step } ?? now, now + Limits.holdDuration)
        }
    }
}

extension MonotonicTime {
    fileprivate func subtractingClamped(_ duration: Duration) -> MonotonicTime {
        MonotonicTime(nanoseconds: nanoseconds - min(nanoseconds, duration.nanoseconds))
    }
}

extension Limits {
    /// How long a host may be silent before it is presumed dead. Heartbeats delayed by a 2 s partition mostly arrive in time.
    package static let hostSilenceTimeout = MonotonicTime.Duration.milliseconds(3_250)
    /// The length of the last part of `hostSilenceTimeout`, during which all hosts probe a silent host before they presume it dead.
    static let refutationDuration = MonotonicTime.Duration.milliseconds(1_500)
    /// If a host is wrongly presumed dead because of a short silence, the timeout for its heartbeats is doubled for this long.
    static let unsteadyDuration = MonotonicTime.Duration.seconds(600)
    /// How long other hosts wait for a host that was shut down, before they take over a workload that keeps data in its own files
    /// there.
    package static let rebootDuration: MonotonicTime.Duration = .seconds(300)
    /// How long this host waits after startup for a first heartbeat from the hosts recorded on its disk.
    package static let returnDuration = MonotonicTime.Duration.seconds(8)
    /// Earlier releases limit a whole domain to this many heartbeats per second. If a domain has more hosts than this number,
    /// each host of such a release sends heartbeats less often.
    static let heartbeatsPerSecond: UInt64 = 100
    /// The number of hosts that each host monitors. All hosts are arranged in a ring, and each monitors its nearest neighbours.
    static let watchedHosts = 4
    /// Once in this many heartbeats, a host probes one more host in addition to the neighbours that it monitors.
    static let probeBeats: UInt64 = 4
    /// The maximum number of presumably dead hosts that one heartbeat asks for a reply.
    static let askedDeadMaximum = 8
    /// A network failure is assumed if at least this many hosts fall silent within `massSilenceDuration`. The silent hosts must
    /// also be over a third of all hosts, unless no host is heard at all. In a network failure, the silent hosts keep their
    /// instances for a while.
    static let massSilenceHostsMinimum = 3
    static let massSilenceDuration = MonotonicTime.Duration.seconds(30)
    /// After many hosts fall silent together, their instances are released for rescheduling one host at a time. The first host's
    /// instances are released after this delay. The other hosts follow, all within about `releaseDuration`.
    package static let holdDuration = MonotonicTime.Duration.seconds(15)
    static let releaseIntervalMaximum = MonotonicTime.Duration.seconds(5)
    static let releaseDuration = MonotonicTime.Duration.seconds(100)
}
