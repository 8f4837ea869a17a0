// This host's stored lease state and its queues of lease messages, for all services with automatic failover (`takeover`). A lease
// is a host's expiring permission to run such a service.
//
// Lease messages travel on the channel that carries the hosts' heartbeats. Hosts of earlier releases ignore these messages.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct FailoverLeaseSet {
    /// The tag that identifies a lease message. It is the message's first field, where a heartbeat has the host name.
    private static let tag = CBOR.unsigned(80)

    private let paths: MeshPaths
    private let run = UInt64.random(in: 0 ... .max)
    private(set) var all: [WorkloadName: FailoverLease] = [:]
    /// Maps a workload to the services whose failover leases this host must hold to run the workload. These are the services with
    /// a lease among the workload itself and all services with which it shares volumes, or with `sync` also snapshots.
    private(set) var needed: [WorkloadName: Set<WorkloadName>] = [:]
    /// Whether the deployments have changed since the failover leases were last renewed.
    var isOutdated = false
    /// The volumes that programs may not use on this host. If this host is the home of a service that uses these volumes, it
    /// stays out of the service's failover lease, so that another host takes the service over.
    var heldVolumes: Set<String> = []
    /// When to retry after a lease record couldn't be written to disk.
    private var savesAt = MonotonicTime(nanoseconds: 0)
    private var outbox: [CBOR] = []
    fileprivate var inbox: [(name: WorkloadName, message: LeaseMessage)] = []

    init(_ paths: MeshPaths) { self.paths = paths }

    var hasInbox: Bool { !inbox.isEmpty }

    var nextDeadline: MonotonicTime? { all.values.map { max($0.nextDeadline, savesAt) }.min() }

    /// Returns the time until which a workload may run on this host. Returns nil if this host lacks one of the failover leases
    /// that the workload needs, or if the workload needs none.
    func earliestLeaseDeadline(of name: WorkloadName) -> MonotonicTime? {
        let deadlines = (needed[name] ?? []).map { all[$0]?.deadline }
        return deadlines.contains(nil) ? nil : deadlines.compactMap { $0 }.min()
    }

    mutating func updateLeases(
        _ works: [WorkloadName: DeployedWorkloadList.PlacedWorkload], host: String, at now: MonotonicTime
    ) {
        all = all.filter { works[$0.key]?.placement.data.lease != nil }
        needed = [:]
        for (name, work) in works {
            guard let origin = work.placement.data.lease else { continue }
            if all[name]?.record.origin != origin {
                let bytes =
                    FileBytes.read(leaseRecordPath(for: name), limit: 1 << 16, followsLink: false) ?? []
                let stored = (try? DurableLeaseState(try CBOR(canonical: bytes))).flatMap {
                    $0.origin == origin ? $0 : nil
                }
                all[name] = FailoverLease(stored ?? DurableLeaseState(origin), host: host, run: run, at: now)
            }
            var rest = [work]
            while let member = rest.popLast() {
                guard needed[member.workload, default: []].insert(name).inserted else { continue }
                rest += works.values.filter {
                    member.placement.data.sync.isEnabled
                        ? $0.sharesSnapshots(with: member)
                        : $0.volumes.contains(where: member.volumes.contains)
                }
                if member.homeHost == host, !heldVolumes.isDisjoint(with: member.volumes) { all[name] = nil }
            }
        }
    }

    /// Passes `message` to a failover lease's state machine, or runs its timers if `message` is nil. The result is discarded if
    /// the lease's new state can't be written to disk.
    fileprivate mutating func advanceLease(
        _ name: WorkloadName, _ facts: FailoverLease.LeaseInputs, _ message: LeaseMessage?,
        at now: MonotonicTime
    ) throws(RunnerFailure) {
        guard var lease = all[name] else { return }
        var facts = facts
        facts.mayChangeVoters = now >= savesAt + Limits.savingDuration
        let messages =
            message.map { lease.receive($0, facts, at: now) } ?? lease.runLeaseTimers(facts, at: now)
        if lease.record != all[name]?.record {
            guard now >= savesAt else { return }
            let former = savesAt
            savesAt = now + Limits.leaseRenewalInterval / 2
            try makePrivateDirectory(paths.leasesDirectory)
            try performWriteOrThrowRunnerFailure(
                FileBytes.replace(leaseRecordPath(for: name), with: lease.record.item.encoded()))
            savesAt = former
        }
        all[name] = lease
        outbox += messages.map { .array([.text(name.namespace), .text(name.name), $0.item]) }
    }

    fileprivate mutating func takeEncodedOutgoingMessages() -> [UInt8]? {
        defer { outbox = [] }
        return outbox.isEmpty ? nil : CBOR.array([FailoverLeaseSet.tag, .array(outbox)]).encoded()
    }

    /// Queues the lease messages received on the heartbeat channel.
    mutating func enqueueReceivedMessages(_ fields: CBORFields) {
        guard fields[0] == FailoverLeaseSet.tag else { return }
        for item in fields[1]?.asArray ?? [] {
            guard let row = try? CBORFields(array: item), let name = try? row.workloadName(0),
                all[name] != nil,
                let message = try? LeaseMessage(row.item(2))
            else { continue }
            inbox.append((name, message))
        }
    }

    private func leaseRecordPath(for name: WorkloadName) -> String {
        "\(paths.leasesDirectory)/\(name.namespace).\(name.name)"
    }
}

extension PlacementContext {
    /// Answers the other hosts' lease messages, and renews this host's failover leases.
    ///
    /// - Parameters:
    ///   - running: the workloads that have a process on this host.
    ///   - usedVolumes: the volumes of those processes.
    func renewLeases(
        running: Set<WorkloadName>, usedVolumes: Set<String>, at now: MonotonicTime, _ log: (String) -> Void
    ) {
        let steps: [(name: WorkloadName, message: LeaseMessage?)] =
            leases.inbox.map { ($0.name, $0.message) }
            + leases.all.filter { $0.value.nextDeadline <= now || leases.isOutdated }.map { ($0.key, nil) }
        leases.inbox = []
        func updateSyncPolicies() {
            guard !syncPolicies.isUnused, !steps.isEmpty || leases.isOutdated || !syncPolicies.isSettled
            else { return }
            let isSynced: Bool = hasSyncedDomainState(at: now)
            syncPolicies.update(leases.all, isRetained: { !isSynced || usedVolumes.contains($0) }, log)
        }
        updateSyncPolicies()
        for (name, message) in steps {
            guard var facts = hostConditionsForLease(for: name, at: now) else { continue }
            facts.isRunning = running.contains { leases.needed[$0]?.contains(name) == true }
            do throws(RunnerFailure) { try leases.advanceLease(name, facts, message, at: now) } catch {
                log("this host cannot vote on which host may run \(name): \(error)")
            }
        }
        updateSyncPolicies()
        if let messages = leases.takeEncodedOutgoingMessages(), store?.isConnected == true {
            store?.enqueueMessage(messages)
        }
        let statuses = leases.all.mapValues(\.status)
        guard statuses != facts.details.leases || leases.isOutdated else { return }
        (facts.details.leases, facts.leased, isOutdated) = (statuses, Set(leases.needed.keys), true)
    }

    private func hostConditionsForLease(for name: WorkloadName, at now: MonotonicTime)
        -> FailoverLease.LeaseInputs?
    {
        guard let placement = works[name]?.placement, let record = leases.all[name]?.record else {
            return nil
        }
        var facts = FailoverLease.LeaseInputs(
            term: LeaseTerm(epoch: placement.data.epoch, holder: placement.home))
        facts.takeoverSession = placement.data.takeoverSession
        facts.syncedCopies = syncPolicies.isSynchronous(name) ? syncPolicies.wantedCopies[name] : []
        let others = placer.otherHostStatuses
        facts.witnesses = Set(
            others.filter { other in
                seals.invitations[other.host]?.contains { $0.matches(name) } == false
                    || !placement.conditions.allSatisfy(other.meetsPlacementConstraint)
            }.map(\.host))
        for other in others where placer.isAlive(other.host, at: now) {
            facts.living.insert(other.host)
            if let stored = other.details.leases[name]?.record, stored.origin == record.origin,
                stored.voters.term == facts.term
            {
                facts.ready.insert(other.host)
            }
        }
        for voter in record.voters.hosts where voter != host {
            if let status = others.first(where: { $0.host == voter }) {
                // The host that first stored the service's volumes may run an earlier release, which never votes on failover
                // leases. Treat such a host as powered off. This is safe because the scheduler waits until that host's programs
                // have exited.
                if record.voters.version == 0, !status.details.copiesVolumes { facts.off.insert(voter) }
            } else if case .host(_, PlacementOrder.removedDuty, _)? =
                orders[PlacementOrder.storeKey(ofHost: voter)]?.order.subject
            {
                facts.off.insert(voter)
            }
        }
        return facts
    }
}
