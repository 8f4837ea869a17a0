// `mesh apply`: an order for each workload, and the wait until it runs.
//
// The orders are the domain's where this host may operate it for that name, and else for this host alone.

import AgentLogic
import Applications
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

package struct Deployment {
    private struct Step {
        let scope: OrderScope
        let spec: WorkloadSpec
        let turn: UInt64
        let change: SpecChange
        /// Whether the order that holds says the same, and isn't stopped.
        let isSame: Bool
        /// Whether the order has new facts for other commands all the same, such as the files that were applied.
        var hasNewFacts = false
        /// The former order, where it works and can come back should the new version fail.
        var fallback: PlacementOrder.Subject?
        /// Whether the workload was stopped or removed, after which its owner may have replaced its files on purpose.
        var wasDown = false
        /// Whether the data of a bind is known to be on its home, so that no other host can stand in.
        var hasOrigin = false
        /// The StatefulSet whose other members have to run while this one restarts.
        var set: String?

        var subject: PlacementOrder.Subject { .run(spec, isStopped: false, turn: turn) }
        var name: WorkloadName { spec.workload }
        var isPortRelay: Bool { IdentityPattern.meshOwn.matches(name) }
    }

    package private(set) var notes: [String] = []
    private var steps: [Step] = []
    /// Port relays to remove.
    private var formerPortRelays: [(name: WorkloadName, scope: OrderScope)] = []
    /// Workloads to stop before others take their data.
    private var formerWriters: [(name: WorkloadName, stop: PlacementOrder.Subject, scope: OrderScope)] = []
    /// Empty in a dry run if no workload is managed yet.
    private var hosts: [OrderScope: DomainHosts] = [:]
    private let trustDomain: String?
    /// Their orders are sent again, even if nothing has changed.
    private var orphans: Set<WorkloadName> = []
    /// The archives that other hosts lack, each with its workloads.
    private var newDirectories: [String: [WorkloadName]] = [:]
    private var newSources: [String: [WorkloadName]] = [:]
    private var replaced: [WorkloadSpec] = []
    /// Later than all claims that this host knows, whatever its clock says.
    private var claimTime = UInt64(clamping: WallTime.current().milliseconds)
    private let begunAt: Int = monotonicMilliseconds()

    /// Whether something is to come back after a reboot that wasn't before.
    package var isNew: Bool { steps.contains { $0.change == .new || $0.scope == .domain } }

    /// - Parameters:
    ///   - departed: workloads of the same file that it no longer names.
    ///   - isDryRun: nothing is started or changed for it.
    ///   - hasPendingInvites: others were just invited, and will take part.
    package init(
        _ applied: [AppliedWorkload], _ directories: MeshDirectories, mounts: AppliedMounts,
        departed: [WorkloadName],
        trustDomain: String?, isDryRun: Bool, hasPendingInvites: Bool
    ) throws {
        var workloads: [AppliedWorkload] = applied
        self.trustDomain = trustDomain
        if let runner = isDryRun
            ? try RunnerClient.connectIfWorkloadsExist(directories) : try RunnerClient.started(directories)
        {
            hosts[.host] = DomainHosts(own: runner)
            hosts[.domain] = try DomainHosts(runner, begins: !isDryRun, hasPendingInvites: hasPendingInvites)
        }
        // `OwnedNames` has refused the others, where the domain has them.
        let names = workloads.map(\.spec.workload)
        let operated = Set(names.filter { hosts[.domain]?.mayOperate($0) == true })
        noteOwn(names.filter { !operated.contains($0) })
        var shared: [WorkloadName: PlacementOrder.Subject] = [:]
        if let domain = hosts[.domain], !operated.isEmpty {
            try domain.waitUntilHeard()
            try domain.waitForNewHosts()
            if let note = try SealChecks.note(of: operated, domain) { notes.append(note) }
            let needed = workloads.filter { operated.contains($0.spec.workload) }.flatMap(\.spec.needs)
            let sharing = try WorkloadSharing(operated.union(needed.map(\.workload)), with: domain)
            try sharing.refuseDoubles(among: operated)
            if isDryRun { shared = sharing.subjects } else { try sharing.carryOut() }
        }
        if !operated.isEmpty { orphans = try hosts[.domain]?.orphans() ?? [] }
        let works: [PlacedList.Work] = try hosts[.domain]?.placed().works ?? []
        claimTime = works.flatMap(\.placement.claims.values).reduce(claimTime) { max($0, $1 &+ 1) }
        var homes: VolumeHomes = try findHomes(
            of: &workloads, operated: operated, works: works, shared: shared, mounts: mounts,
            isDryRun: isDryRun)
        var keys = BackupKeyChoice(applied: workloads.map(\.spec), directories.paths)
        var projectDirectories = ProjectDirectories(directories.paths, isDryRun: isDryRun)
        var addresses = InstanceAddressChoice(applied: workloads.map(\.spec), directories.paths)
        for var workload in Need.sorted(workloads, by: \.spec) {
            let name = workload.spec.workload
            let scope: OrderScope = operated.contains(name) ? .domain : .host
            let standing = try hosts[scope]?.order(of: name)?.spec ?? hosts[.host]?.order(of: name)?.spec
            if let standing { noteCoveredVolumes(of: standing, by: workload, directories.paths) }
            try keys.settle(&workload.spec, after: standing, isDryRun: isDryRun)
            try projectDirectories.settle(&workload.spec, after: standing, in: scope)
            try addresses.settle(&workload, after: standing, in: scope == .domain ? hosts[.domain] : nil)
            noteSource(of: workload.spec, after: standing, in: scope)
            let parts = AppliedPlacement.parts(of: workload, after: standing, in: scope, directories.paths)
            for part in parts {
                let former =
                    try shared[part.spec.workload] ?? hosts[scope]?.order(of: part.spec.workload)?.subject
                steps.append(try step(part, after: former, in: scope, &homes))
            }
            // The gateway replaces the old port relay. Keep the relay's order for a rollback.
            if parts.count == 1, parts[0].spec.published.isEmpty,
                try hosts[scope]?.order(of: name.portRelay)?.spec != nil
            {
                formerPortRelays.append((name.portRelay, scope))
            }
        }
        newDirectories = projectDirectories.new
        notes += projectDirectories.notes + addresses.notes
        try findFormerWriters(among: departed)
    }

    /// Finds the hosts that the data is tied to, by the current orders and by the origins of binds.
    private mutating func findHomes(
        of workloads: inout [AppliedWorkload], operated: Set<WorkloadName>, works: [PlacedList.Work],
        shared: [WorkloadName: PlacementOrder.Subject], mounts: AppliedMounts, isDryRun: Bool
    ) throws -> VolumeHomes {
        func specs(of workloads: [AppliedWorkload]) -> [WorkloadSpec] {
            workloads.filter { operated.contains($0.spec.workload) }.map(\.specWithDataVolumes)
        }
        let applied: [WorkloadSpec] = specs(of: workloads)
        var homes = VolumeHomes(standing: works, applied: applied)
        if let domain = hosts[.domain], applied.contains(where: { !$0.mounts.isEmpty }) {
            var origins = try BindOrigins(domain, shared: shared, isDryRun: isDryRun)
            try origins.refuse(absorbed: mounts.absorbed)
            origins.settle(&workloads, &homes)
            notes += origins.notes
            homes.update(specs(of: workloads))
        }
        for split in VolumeSplit.all(in: works)
        where applied.contains(where: { $0.volumes.contains(split.volume) }) {
            notes.append("warning: \(split.error)")
        }
        return homes
    }

    private mutating func noteSource(
        of spec: WorkloadSpec, after standing: WorkloadSpec?, in scope: OrderScope
    ) {
        if let standing { replaced.append(standing) }
        guard scope == .domain, let digest = spec.appliedSource?.digest,
            digest != standing?.appliedSource?.digest
        else { return }
        newSources[digest, default: []].append(spec.workload)
    }

    /// A service that was renamed must not write to its data beside its successor.
    private mutating func findFormerWriters(among departed: [WorkloadName]) throws {
        let taken = Set(steps.filter { $0.change == .new }.flatMap(\.spec.dataVolumes))
        for (scope, hosts) in hosts where !taken.isEmpty {
            for name in departed where hosts.mayOperate(name) {
                guard case .run(let spec, false, let turn)? = try hosts.order(of: name)?.subject else {
                    continue
                }
                let written: [String] =
                    (spec.typed?.writtenVolumes ?? [])
                    + spec.mounts.filter { $0.isRedirected && !$0.isReadOnly }.map {
                        spec.title(ofVolume: $0.volume)
                    }
                guard let volume = written.first(where: taken.contains) else { continue }
                formerWriters.append((name, .run(spec, isStopped: true, turn: turn), scope))
                notes.append(
                    "note: \(name) is stopped, since the file no longer names it, and a new service has \(volume)"
                )
            }
        }
    }

    /// Standing orders with newer images.
    package init(updating specs: [WorkloadSpec], _ domain: DomainHosts) throws {
        trustDomain = nil
        hosts[.host] = DomainHosts(own: domain.runner)
        hosts[domain.scope] = domain
        for spec in Need.sorted(specs, by: { $0 }) {
            guard case .run(let old, false, let turn)? = try domain.order(of: spec.workload)?.subject else {
                continue
            }
            var step = Step(
                scope: domain.scope, spec: spec, turn: turn, change: .restart(["its image"]), isSame: false)
            step.fallback = try fallback(of: step, to: old)
            steps.append(step)
        }
    }

    /// A mount at the path of an image's volume hides the data that the instances have there.
    private mutating func noteCoveredVolumes(
        of former: WorkloadSpec, by workload: AppliedWorkload, _ paths: MeshPaths
    ) {
        let mounts = workload.configuration.images.flatMap(\.volumes)
        let shared = workload.compose?.imageVolumes.map(\.target) ?? []
        guard let before = former.typed, mounts != before.images.flatMap(\.volumes) else { return }
        // A volume that is mounted under the same name keeps the data.
        var unstated: WorkloadSpec = former
        unstated.mounts = former.mounts.filter { mount in
            !mount.isRedirected
                || mounts.contains { $0.target == mount.target && $0.source == .named(mount.volume) }
        }
        for case .declaredByImage(let target) in UnnamedMount.all(of: before, unstated, paths)
        where mounts.contains(where: { $0.target == target }) && !shared.contains(target) {
            notes.append(
                "warning: \(former.workload): the new mount at \(target) hides the data that it had there; mesh rollback"
                    + " returns to it, and mesh rm sets it aside (docs/guides/volumes.md)")
        }
    }

    private mutating func noteOwn(_ names: [WorkloadName]) {
        guard let domain = hosts[.domain], !names.isEmpty else { return }
        notes.append(
            domain.key == nil
                ? "note: this host has no operator's key, and so runs it alone; apply it on the one that invited it,"
                    + " for any host to run it"
                : "note: this host's operator's key isn't for \(names.map(\.description).joined(separator: ", ")),"
                    + " which it keeps alone")
        if domain.key == nil, let wayOut = (try? DomainManagers(domain.runner.paths))?.wayOut {
            notes.append("note: \(wayOut)")
        }
    }

    private func step(
        _ applied: AppliedWorkload, after former: PlacementOrder.Subject?, in scope: OrderScope,
        _ homes: inout VolumeHomes
    ) throws -> Step {
        var workload = applied
        var (old, isStopped, turn): (WorkloadSpec?, Bool, UInt64) = (nil, false, 0)
        if case .run(let spec, let stopped, let last)? = former {
            old = spec
            isStopped = stopped
            turn = last
        }
        if scope == .domain, let domain = hosts[.domain] {
            try ExclusiveHome.settle(&workload.spec, former: old, &homes, domain)
            BindOrigins.complete(&workload.spec)
            if let old { workload.keepSpelling(of: old) }
            // The domain remembers a job's run beyond a stop, since a move of its data stops it too.
            if isStopped, old?.restart != .always, old?.schedule.isSet == false { turn += 1 }
        }
        // A database may say `restart: "no"`, too, and has to run wherever its data goes.
        if workload.compose?.job.isDeclared != true, !workload.dataVolumes.isEmpty {
            workload.spec.job.isDeclared = false
        }
        workload.spec.noteClaims(after: old, wasStopped: isStopped, at: claimTime)
        workload.spec.hasPrivateAddresses = old?.hasPrivateAddresses ?? true
        if workload.spec.hasInit == nil, !workload.configuration.images.isEmpty,
            try hosts[scope]?.keepsInit(old, deadline: begunAt + 10_000) != true
        {
            workload.spec.hasInit = false
        }
        let change = SpecChange(from: old, to: workload, trustDomain: trustDomain)
        let isOrphan = scope == .domain && orphans.contains(workload.spec.workload)
        var spec = workload.spec(continuing: change.needsStart ? nil : old)
        // `init` and the addresses are no part of the version, so the salt makes the new one.
        let needsSalt: Bool =
            old.map { $0.isProcessOne != spec.isProcessOne || spec.hasOtherAddresses(than: $0) } ?? false
        if scope == .domain || needsSalt, change.needsStart { spec = try spec.salted() }
        var step = Step(
            scope: scope, spec: spec, turn: turn, change: change,
            isSame: change == .none && !isStopped && !isOrphan && old?.placement == workload.spec.placement
                && old?.mounts == workload.spec.mounts)
        step.hasNewFacts =
            old?.appliedSource != spec.appliedSource || old?.imageOrigins != spec.imageOrigins
            || old?.job != spec.job || old?.hasInit != spec.hasInit || old?.addressing != spec.addressing
        step.wasDown = old == nil || isStopped
        step.hasOrigin = applied.spec.mounts.contains { $0.origin?.host.isEmpty == false }
        if let old, change.needsStart, !step.isPortRelay { step.fallback = try fallback(of: step, to: old) }
        // A member that is down has nothing to wait for, and may be what the others need to become ready.
        if step.fallback != nil { step.set = applied.compose?.parallelSet }
        return step
    }

    /// Nil unless the former spec serves now. A job doesn't: its former version would run once more, and count as completed.
    /// A spec with frozen files has none either, since a host of an earlier release would write them over the data.
    private func fallback(of step: Step, to former: WorkloadSpec) throws -> PlacementOrder.Subject? {
        guard !former.isOutline, !former.schedule.isSet, !step.spec.schedule.isSet,
            former.frozenVolumes.isEmpty,
            let hosts = hosts[step.scope],
            try hosts.view().progress(of: step.name, in: step.scope).running.contains(where: {
                $0.claim.standing == .ready
            })
        else { return nil }
        // A version that can't return to its data is no fallback.
        guard var old = try? ExclusiveHome.returning([(former, step.spec)], hosts).first else { return nil }
        // The name leads to the new image. A domain's orders pin theirs in any case.
        if step.scope == .host, old.images.differs(from: step.spec.images) {
            let store = ImageStore(paths: hosts.runner.paths)
            guard
                old.imageNames.allSatisfy({ name in
                    old.images[name].flatMap { store.image(name, digest: $0) } != nil
                })
            else { return nil }
            old.statedLaunchVersion = old.launchVersion
            old.orderImages()
        }
        return .run(old, isStopped: false, turn: step.turn)
    }

    package func plan(_ outcomes: inout ManagedOutcomes) {
        for step in steps {
            let isRolled = step.scope == .domain && step.change.needsStart && step.change != .new
            let plan = step.change == .none && !step.isSame ? SpecChange.new.plan : step.change.plan
            outcomes.add(step.name, isRolled ? "would be changed, one by one" : plan)
        }
    }

    // MARK: Carrying it out

    package func carryOut(_ outcomes: inout ManagedOutcomes) throws {
        guard let paths = hosts[.host]?.runner.paths else { return }
        // Hosts that lack a directory refuse its workload, so the files go before the orders.
        for failure in ProjectTransfer(paths).offer(newDirectories, isForManagers: false) {
            Notices.send(Table.visible("warning: the project's files haven't reached \(failure)") + "\n")
        }
        try sendOrders(&outcomes)
        for failure in ProjectTransfer(paths).offer(newSources, isForManagers: true) {
            Notices.send(
                Table.visible("warning: the applied files haven't reached \(failure); it fetches them later")
                    + "\n")
        }
        ProjectStore(paths).sweep(after: replaced)
    }

    private func sendOrders(_ outcomes: inout ManagedOutcomes) throws {
        for (_, stop, scope) in formerWriters { try hosts[scope]?.send(stop) }
        for (name, _, scope) in formerWriters { try hosts[scope]?.waitUntilEnded([name]) }
        for (portRelay, scope) in formerPortRelays { try hosts[scope]?.send(.remove(portRelay)) }
        for (portRelay, scope) in formerPortRelays { try hosts[scope]?.waitUntilEnded([portRelay]) }
        // A port relay begins once its workload has let go of the port.
        for part in [steps.filter { !$0.isPortRelay }, steps.filter(\.isPortRelay)] {
            let before = try processes()
            // This host's own runner also starts again what has ended.
            for step in part
            where step.set == nil && (!step.isSame || step.hasNewFacts || step.scope == .host) {
                try hosts[step.scope]?.send(step.subject, fallback: step.fallback)
            }
            // Beside a gateway a port relay runs on hosts of earlier releases alone, which aren't waited for.
            let replaced = steps.filter { !$0.spec.published.isEmpty }.map(\.name.portRelay)
            for step in part where !replaced.contains(step.name) {
                guard let hosts = hosts[step.scope] else { continue }
                if let set = step.set {
                    if let failed = part.first(where: { $0.set == set && outcomes.failed.contains($0.name) })
                    {
                        outcomes.fail(
                            step.name, "isn't changed, since the change of \(failed.name) has failed",
                            fix: "mend that, and apply it again")
                        continue
                    }
                    try hosts.send(step.subject, fallback: step.fallback)
                }
                try report(step, hosts, before[step.name] ?? [], &outcomes)
            }
        }
    }

    /// The launches that run on this host.
    private func processes() throws(CommandError) -> [WorkloadName: Set<Int32>] {
        var processes: [WorkloadName: Set<Int32>] = [:]
        for kept in try hosts[.host]?.runner.list() ?? [] where kept.state == .running {
            processes[kept.workload, default: []].insert(kept.process)
        }
        return processes
    }

    private func report(
        _ step: Step, _ hosts: DomainHosts, _ before: Set<Int32>, _ outcomes: inout ManagedOutcomes
    ) throws {
        var outcome = try wait(for: step, hosts)
        if case .failed = outcome, try acceptOnlyInstance(of: step, hosts) {
            outcome = try wait(for: step, hosts)
        }
        guard case .runs(let instances) = outcome else {
            let waits =
                step.spec.placement.home.isEmpty ? nil : try PendingWorkload.all(hosts, of: step.name).first
            guard let waits, !waits.advice.isEmpty else { return outcomes.add(step.name, outcome, hosts) }
            return outcomes.fail(
                step.name, "waits: \(waits.reason)", fix: waits.advice.joined(separator: "; "))
        }
        // The version has proved itself, which a later order tells all hosts. On this host alone it would run a job again.
        let isOver = step.scope == .host && instances.contains { $0.claim.standing == .completed }
        if step.fallback != nil, !isOver, let last = try hosts.order(of: step.name),
            last.version == step.spec.version(turn: step.turn)
        {
            try hosts.send(last.subject)
        }
        if let failure = try GatewayWait(hosts: hosts).failure(of: step.spec) {
            return outcomes.add(step.name, failure, hosts)
        }
        guard step.scope == .host else {
            let prefix =
                switch step.change {
                case .new: ""
                case .none where step.isSame: "nothing changed, and "
                case .live(let keys): "took over \(keys.joined(separator: ", ")), and "
                case .none, .kept, .restart: "was changed, and "
                }
            return outcomes.add(step.name, outcome, hosts, prefix: prefix)
        }
        if let next = try AppliedTimes.outcome(step.spec, hosts.runner) {
            return outcomes.add(step.name, next, on: instances.hosts)
        }
        let goesOn = try !before.isDisjoint(with: processes()[step.name] ?? [])
        switch step.change {
        case .none where goesOn: outcomes.add(step.name, "runs, and nothing changed", on: instances.hosts)
        case .live(let keys) where goesOn, .kept(let keys) where goesOn:
            outcomes.add(step.name, "took over \(keys.joined(separator: ", "))", on: instances.hosts)
        default:
            let isFresh = !before.isEmpty && !instances.isEmpty
            outcomes.add(step.name, outcome, hosts, prefix: isFresh ? "was restarted, and " : "")
        }
    }

    /// People reset a service by removing it with its files. Where no other instance exists, there is nothing to wait for.
    private func acceptOnlyInstance(of step: Step, _ hosts: DomainHosts) throws -> Bool {
        guard step.wasDown,
            let group = try hosts.groups().first(where: { $0.workloads.contains(step.name.description) }),
            let held = try HeldVolume(among: step.spec.volumes, home: group.home, hosts),
            try group.volumes.allSatisfy({
                try HeldVolume(among: [$0], home: group.home, hosts)?.isOnlyInstance != false
            })
        else { return false }
        try VolumeRecovery.accept(group, hosts)
        Notices.send(
            Table.visible("note: \(held.reason); it has no copy, and \(step.name) begins with what is there")
                + "\n")
        return true
    }

    /// A workload that must never run twice is only one host's to take. If that host refuses, its group gets the next one.
    private func wait(for step: Step, _ hosts: DomainHosts) throws -> DomainHosts.Outcome {
        var refused: Set<String> = []
        let isChange =
            step.fallback != nil || step.change.needsStart && step.change != .new && step.scope == .domain
        let version = step.isSame && step.scope == .domain ? nil : step.spec.version(turn: step.turn)
        let movable: [WorkloadName] = steps.filter { $0.change == .new && !$0.hasOrigin }.map(\.name)
        while true {
            let outcome = try hosts.waitUntilPlaced(step.name, version: version, isChange: isChange)
            guard case .failed = outcome, step.change == .new, !step.spec.placement.home.isEmpty,
                let group = try hosts.groups(where: { _ in true }).first(where: {
                    $0.workloads.contains(step.name.description)
                }),
                group.members.allSatisfy({ movable.contains($0.spec.workload) }),
                try hosts.view().answers(to: step.name).contains(where: {
                    $0.host == group.home && $0.verdict == .refuses
                })
            else { return outcome }
            refused.insert(group.home)
            let choice = HomeChoice(try hosts.volumeView())
            guard let next = try? choice.choose(for: HomeGroup(group.members.map(\.spec)), but: refused),
                !refused.contains(next)
            else { return outcome }
            for member in group.members {
                var spec: WorkloadSpec = member.spec
                spec.setHome(to: next, among: try hosts.all())
                BindOrigins.complete(&spec, after: group.home)
                try hosts.send(.run(spec, isStopped: false, turn: member.turn))
            }
        }
    }
}

extension WorkloadSharing {
    fileprivate func refuseDoubles(among operated: Set<WorkloadName>) throws(CommandError) {
        guard let name = doubles.first(where: operated.contains) else { return }
        throw CommandError(
            "this host keeps \(name) alone, beside the one that the domain runs; nothing was changed",
            fix: "end the one here first: mesh rm \(name)")
    }
}
