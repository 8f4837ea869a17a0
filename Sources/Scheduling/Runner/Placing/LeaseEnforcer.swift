// Lets a service with automatic failover run only while this host holds the service's lease, an expiring permission to run it.
// Passes the lease's deadline to the launcher process that supervises each instance.

import Glibc
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class LeaseEnforcer {
    typealias Restart = (Slot, _ reason: String, MonotonicTime) -> Void

    let servedLaunches: ServedLaunchTracker
    private let paths: MeshPaths
    private let log: (String) -> Void
    /// The deadline that was last written to the lease file of each instance that needs a failover lease.
    private var leaseDeadlines: [Slot: MonotonicTime] = [:]

    init(paths: MeshPaths, log: @escaping (String) -> Void) {
        self.paths = paths
        self.log = log
        servedLaunches = ServedLaunchTracker(paths: paths)
    }

    /// Renews the failover leases, and passes their deadlines to the launcher processes that supervise the instances. Kills a
    /// launcher if this host has lost its instance's lease.
    func enforceLeases(
        _ supervisor: InstanceSupervisor, _ placing: PlacementContext?, at now: MonotonicTime,
        restart: Restart
    ) {
        guard let placing else { return }
        if placing.leases.isOutdated {
            placing.leases.updateLeases(placing.works, host: placing.host, at: now)
            placing.syncPolicies.updateGroups(Array(placing.works.values), host: placing.host)
        }
        defer { placing.leases.isOutdated = false }
        guard placing.leases.isOutdated || !placing.leases.all.isEmpty || !placing.syncPolicies.isSettled
        else { return }
        let running = supervisor.kept.values.filter { $0.phase.process != nil }
        placing.renewLeases(
            running: Set(running.map(\.slot.workload)), usedVolumes: Set(running.flatMap(\.spec.volumes)),
            at: now, log)
        for entry in running where entry.placement.scope == .domain {
            enforceLease(on: entry, placing, at: now, restart: restart)
        }
    }

    /// Returns the instances that may not start now, because this host lacks their failover lease or the lease is about to expire.
    func slotsWithoutLease(
        _ supervisor: InstanceSupervisor, _ placing: PlacementContext?, at now: MonotonicTime
    )
        -> [Slot]
    {
        guard let leases = placing?.leases, !leases.needed.isEmpty else { return [] }
        return supervisor.kept.keys.filter { slot in
            leases.needed[slot.workload] != nil
                && leases.earliestLeaseDeadline(of: slot.workload).map {
                    $0 > now + Limits.leaseRenewalInterval
                }
                    != true
        }
    }

    /// Returns the instances whose takeover from a synchronous copy the voters may still refuse. Their volumes must not be checked
    /// yet, because that check marks the data as newer than the former home's.
    func slotsAwaitingTakeoverVote(_ supervisor: InstanceSupervisor, _ placing: PlacementContext?) -> [Slot] {
        guard let placing, !placing.leases.needed.isEmpty else { return [] }
        return supervisor.kept.keys.filter { slot in
            (placing.leases.needed[slot.workload] ?? []).contains { name in
                placing.works[name]?.placement.data.takeoverSession ?? 0 != 0
                    && placing.leases.all[name].map { $0.record.voters.term.holder != placing.host } == true
            }
        }
    }

    /// Writes the deadline of the instance's failover lease to a file, and returns the environment variable that tells the
    /// launcher the file's path. If the instance needs no lease, removes the file and returns no variable.
    func writeLeaseFileForLaunch(of slot: Slot, _ placing: PlacementContext?) throws(RunnerFailure)
        -> [String]
    {
        let path = paths.leaseFile(of: slot)
        guard let leases = placing?.leases, leases.needed[slot.workload] != nil else {
            unlink(path)
            return []
        }
        let deadline = leases.earliestLeaseDeadline(of: slot.workload) ?? MonotonicTime(nanoseconds: 0)
        try performWriteOrThrowRunnerFailure(
            FileBytes.replace(path, with: LeaseDeadlineFile.encodeDeadline(deadline), isDurable: false))
        leaseDeadlines[slot] = deadline
        return ["\(LeaseDeadlineFile.variableName)=\(path)"]
    }

    /// Recreates the files that hold the failover leases' deadlines, after the runtime directory was cleaned. No lease could be
    /// extended without its file.
    func recreateLeaseFiles() {
        for (slot, deadline) in leaseDeadlines {
            try? FileBytes.replace(
                paths.leaseFile(of: slot), with: LeaseDeadlineFile.encodeDeadline(deadline), isDurable: false)
        }
    }

    /// Removes the file with an exited instance's failover lease deadline, and calls `restart` if that deadline has passed. Call
    /// this before the supervisor records the exit, so that an expired lease doesn't count as a failure.
    func handleInstanceExit(of slot: Slot, at now: MonotonicTime, restart: Restart) {
        guard let deadline = leaseDeadline(of: slot) else { return }
        if deadline <= now { restart(slot, "its lease expired", now) }
        leaseDeadlines[slot] = nil
        unlink(paths.leaseFile(of: slot))
    }

    private func enforceLease(
        on entry: InstanceSupervisor.SupervisedInstance, _ placing: PlacementContext, at now: MonotonicTime,
        restart: Restart
    ) {
        guard let process = entry.phase.process else { return }
        let slot = entry.slot
        let name = entry.slot.workload
        guard let needed = placing.leases.needed[name] else {
            // The workload no longer needs a failover lease. If automatic failover (`takeover`) was switched off, lift the
            // deadline. If the workload was removed, leave the deadline; the workload gets its usual time to stop.
            if placing.leases.isOutdated, placing.currentDeploymentOrder(of: name) != nil,
                leaseDeadline(of: slot) != nil
            {
                writeLeaseDeadline(slot, deadline: LeaseDeadlineFile.never)
            }
            return
        }
        let deadline = placing.leases.earliestLeaseDeadline(of: name)
        guard let written = leaseDeadline(of: slot) else {
            return restart(slot, "it was started without a lease", now)
        }
        let successor = needed.compactMap { placing.works[$0]?.homeHost }.first { $0 != placing.host }
        // Kill the instance if another host has taken the service over. Also kill it if the lease's deadline is so close that the
        // launcher process might read an extension too late.
        if written <= now + LeaseDeadlineFile.readingDuration || successor != nil {
            restart(
                slot, successor.map { "\($0) has taken over" } ?? "its lease expired", now)
            kill(process, SIGKILL)
        } else if written == LeaseDeadlineFile.never {
            writeLeaseDeadline(slot, deadline: deadline ?? now + Limits.leaseDuration)
        } else if let deadline, deadline > written {
            writeLeaseDeadline(slot, deadline: deadline)
        }
    }

    /// Returns the deadline of the instance's failover lease, if any. Reads the lease file if the deadline isn't in memory,
    /// because a previous runner process may have started the instance.
    private func leaseDeadline(of slot: Slot) -> MonotonicTime? {
        leaseDeadlines[slot]
            ?? FileBytes.read(paths.leaseFile(of: slot), limit: LeaseDeadlineFile.bytes, followsLink: false)
            .flatMap(
                LeaseDeadlineFile.decodeDeadline)
    }

    /// Rewrites the lease file in place, which works even on a full disk.
    private func writeLeaseDeadline(_ slot: Slot, deadline: MonotonicTime) {
        let file = open(paths.leaseFile(of: slot), O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return }
        if pwrite(file, LeaseDeadlineFile.encodeDeadline(deadline), LeaseDeadlineFile.bytes, 0)
            == LeaseDeadlineFile.bytes
        {
            leaseDeadlines[slot] = deadline
        }
        close(file)
    }
}
