// Plans `mesh compose down` and `mesh compose rm`, following docker compose's rules for which data is deleted. The rules apply on
// every host, to all data except bind mounts. A host that can't be asked to delete data causes a refusal or a warning.

import AgentLogic
import Identity
import Orders
import Placement
import Workloads

/// The data of the services being removed, as their compose file defines it. Volumes are given as `NAMESPACE/NAME`.
package struct RemovedServiceData {
    /// Named volumes to delete.
    package var volumes: [String] = []
    /// The anonymous volumes. Unless they are deleted, they are preserved under another name (set aside).
    package var anonymousVolumes: [String] = []
    /// Whether to delete the anonymous volumes, including those that the images declare.
    package var removesAnonymous: Bool = false
    /// The services whose replicated state is deleted.
    package var states: [WorkloadName] = []

    package init() {}
}

struct ServiceRemovalPlanner {
    private let draft: ChangePlanBuilder
    private let lifecycle: LifecyclePlanner
    private let names: [WorkloadName]
    private var facts: PlannerInputFacts { draft.facts }
    private var namespace: String { names.first?.namespace ?? "" }
    private var otherHosts: [HostStatusAndLiveness] {
        facts.domain?.view.hosts.filter { $0.hostStatus.host != facts.domain?.localHostName } ?? []
    }

    init(_ draft: ChangePlanBuilder, _ names: [WorkloadName], _ options: LifecycleOptions) {
        self.draft = draft
        self.names = names
        lifecycle = LifecyclePlanner(draft, options)
    }

    func planRemoval(discarding data: RemovedServiceData) throws(PlanRefusal) {
        let specs: [WorkloadSpec] = facts.specs.filter { names.contains($0.workload) }
        var (early, last): (ServiceDataDiscardRequest, ServiceDataDiscardRequest) = (
            ServiceDataDiscardRequest(owners: names), ServiceDataDiscardRequest(owners: names)
        )
        if data.removesAnonymous, !specs.isEmpty {
            early.removesImageVolumes = true
            early.removedVolumes = volumesUnusedByOtherWorkloads(
                specs.flatMap { spec in
                    spec.mounts.filter { $0.source == .image }.map { spec.qualifiedName(ofVolume: $0.volume) }
                })
        }
        // Treat an anonymous volume with copies or backups like a named one, because those settings show that it should be kept.
        let protected = Set(specs.filter(\.placement.data.isProtected).flatMap(\.volumes))
        last.removedVolumes =
            volumesUnusedByOtherWorkloads(data.volumes + (data.removesAnonymous ? data.anonymousVolumes : []))
            + early.removedVolumes
        last.retiredVolumes =
            data.removesAnonymous
            ? [] : volumesUnusedByOtherWorkloads(data.anonymousVolumes).filter { !protected.contains($0) }
        last.removedStates = data.states
        try requireDataIsDeletableOnAllHosts(last)
        if data.removesAnonymous || !data.volumes.isEmpty || !data.states.isEmpty {
            draft.plan.mayRepeat = false
        }

        // Delete the volumes that the images declare while the workloads are still deployed. Once a workload is removed, its host
        // preserves those volumes under another name.
        if early.removesImageVolumes {
            let stop: [PlannedOperation] = try draft.extractOperationsAdded { () throws(PlanRefusal) in
                try lifecycle.plan(.stop, WorkloadSelection(specs.filter { !$0.isOutline }.map(\.workload)))
            }
            draft.plan.operations += stop.filter { if case .confirmEnd = $0 { false } else { true } }
            lifecycle.stopOneOffRuns()
            addDataDiscardOperationsPerHost(for: early)
        }
        try lifecycle.planDownCommand(names, removingVolumes: [])
        if !last.volumes.isEmpty || !last.removedStates.isEmpty { addDataDiscardOperationsPerHost(for: last) }
    }

    /// Returns the volumes that no other workload or one-off run uses. docker likewise keeps a volume that another container
    /// mounts, even a stopped one.
    private func volumesUnusedByOtherWorkloads(_ volumes: [String]) -> [String] {
        guard !volumes.isEmpty else { return [] }
        var users: [String: String] = [:]
        for run in lifecycle.oneOffRunsLeftRunning(in: namespace) {
            for title in run.volumes { users[title] = "a one-off run of \(run.workload)" }
        }
        for spec in facts.specs where !names.contains(spec.workload) {
            for title in spec.volumes + (spec.configurationWithoutPeers?.namedVolumes() ?? []) {
                users[title] = spec.workload.description
            }
        }
        return Set(volumes).sorted().filter { title in
            if let user = users[title] {
                draft.plan.notes.append("note: \(title) stays, since \(user) uses it")
            }
            return users[title] == nil
        }
    }

    // MARK: Hosts

    private func hostStoresVolumeOrCopy(_ host: HostStatusAndLiveness, anyOf volumes: [String]) -> Bool {
        let status: HostStatus = host.hostStatus
        return !status.volumes.isDisjoint(with: volumes)
            || !status.details.volumeCopies(containingAnyOf: volumes).isEmpty
            || facts.domain?.view.list.works.contains {
                $0.homeHost == status.host && $0.volumes.contains(where: volumes.contains)
            } == true
    }

    /// Returns why `host` can't be asked to delete data and how to fix that, or nil if it can.
    private func reasonCannotDeleteData(on host: HostStatusAndLiveness) -> (reason: String, fix: String)? {
        let name: String = host.hostStatus.host
        // A host that has just become unreachable is still listed as alive. So also treat a host as unreachable if it didn't
        // answer the query about one-off runs.
        if !host.isAlive || draft.queryOneOffRuns(in: namespace).silentHosts.contains(name) {
            return ("is unreachable", "bring it back, or remove it: mesh hosts remove \(name)")
        }
        if host.hostStatus.details.generation < HostStatus.Details.projectsGeneration {
            return ("runs an earlier release", "see mesh upgrade")
        }
        return names.allSatisfy(facts.mayDeployDomainWide)
            ? nil : ("doesn't accept orders from this host", "run this command on a manager (mesh hosts)")
    }

    /// Throws if a host that may have the data can't delete it, because the data would reappear at the next `up`. Any host may
    /// have a replica of a workload's state.
    private func requireDataIsDeletableOnAllHosts(_ data: ServiceDataDiscardRequest) throws(PlanRefusal) {
        let states: [WorkloadName] = data.removedStates.filter(facts.mayDeployDomainWide)
        for host in otherHosts {
            let volume: String? = data.removedVolumes.first { hostStoresVolumeOrCopy(host, anyOf: [$0]) }
            guard let subject = volume ?? states.first.map({ "the state of \($0)" }),
                let (reason, fix) = reasonCannotDeleteData(on: host)
            else { continue }
            throw .invalid(
                "\(subject) may be on \(host.hostStatus.host), which \(reason); nothing was changed", fix: fix
            )
        }
        // A copy on another host may contain several volumes, and is deleted as a whole. Refuse if such a copy also holds the
        // only data of a volume that isn't being removed.
        let hosts: [HostStatus] = facts.domain?.view.hosts.map(\.hostStatus) ?? []
        for host in hosts {
            let others: [String] = host.details.volumeCopies(containingAnyOf: data.removedVolumes).flatMap(
                \.volumes
            ).filter {
                title in
                !data.removedVolumes.contains(title) && !hosts.contains { $0.volumes.contains(title) }
            }
            guard let title = others.first else { continue }
            throw .invalid(
                "cannot remove the volumes: the copy on \(host.host) also has the only data of \(title); "
                    + "nothing was changed",
                fix: "start the project from that copy first, or remove it there: mesh volume remove \(title)"
            )
        }
    }

    private func addDataDiscardOperationsPerHost(for data: ServiceDataDiscardRequest) {
        draft.add(.discardData(data, host: nil))
        for host in otherHosts {
            let status: HostStatus = host.hostStatus
            let hasInstance: Bool =
                status.details.instances?.contains { names.contains($0.slot.workload) } == true
            guard
                hostStoresVolumeOrCopy(host, anyOf: data.volumes) || data.removesImageVolumes && hasInstance
                    || data.removedStates.contains(where: facts.mayDeployDomainWide)
            else { continue }
            if let (reason, _) = reasonCannotDeleteData(on: host) {
                draft.plan.notes.append(
                    "warning: \(status.host) \(reason), so anonymous volumes there keep their data")
            } else {
                draft.add(.discardData(data, host: status.host))
            }
        }
        if !data.volumes.isEmpty, facts.domain != nil { draft.add(.awaitDiscard(data.volumes)) }
    }
}
