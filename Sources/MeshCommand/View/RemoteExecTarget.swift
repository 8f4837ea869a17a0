// The remote host on which `mesh exec` or `mesh run` starts its program.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Inspection
import Orders
import Placement
import Workloads

struct RemoteExecTarget {
    let host: String
    let workload: String
    /// The instance's name, in the form that `mesh exec` accepts on that host.
    let instance: String
    /// Whether the remote host reports when the program reads its standard input. `NonConsumingStdinReader` can't work without
    /// these reports.
    var reportsReads: Bool = false
}

extension RemoteExecTarget {
    /// Finds the remote instance that `name` refers to. Returns nil if this host should handle the name, for example because an
    /// up-to-date instance runs here, or because no other host runs one.
    init?(toEnter name: String, _ options: ViewOptions, _ paths: MeshPaths) throws {
        if options.host == nil, let local = try? Instance.instances(matching: name, in: paths),
            options.local || !RemoteExecTarget.isReplacedByInstanceElsewhere(local, name: name, paths)
        {
            return nil
        }
        var view = try DomainQuerySession(knowing: options.value, paths)
        let meant = view.workloads(matching: name)
        guard meant.count <= 1 else {
            throw CommandError(
                "\"\(name)\" matches several workloads",
                fix: "use one of: \(meant.map(\.description).joined(separator: ", "))")
        }
        guard let workload = meant.first else {
            // No managed workload has this name, so query the other hosts. The instance may have been started manually, or `name`
            // may be an instance id.
            view.chooseHostsToQuery(for: [])
            let reports = try view.queryRemoteHosts(HostToHostQuery(kind: .status, name: name))
            guard let (host, report) = reports.first(where: { !$0.report["instances"].list.isEmpty }) else {
                try RemoteExecTarget.requireLocalFallbackAllowed(view, name: name)
                return nil
            }
            let found = report["instances"].list[0]
            self.init(
                host: host, workload: found["workload"].text ?? "", instance: found["instance"].text ?? "",
                reportsReads: view.known.contains { $0.hostStatus.host == host && $0.reportsReads })
            return
        }
        let number = InstanceName(name).number
        let places = view.known.filter { $0.hostStatus.host != view.own }.flatMap { host in
            host.runningSlots.filter { $0.workload == workload && $0.number == number ?? $0.number }.map {
                (slot: $0, host: host)
            }
        }
        let version: UInt64? = try view.domain?.schedulerSnapshot().specs[workload]?.version
        func instancePreferenceSortKey(_ place: (slot: Slot, host: DomainHosts.Host)) -> (Int, Slot, Int) {
            let isNewest: Bool = place.host.hostStatus.assignments[place.slot]?.version == version
            return (place.host.isAlive ? 0 : 1, place.slot, isNewest ? 0 : 1)
        }
        guard let place = places.min(by: { instancePreferenceSortKey($0) < instancePreferenceSortKey($1) })
        else {
            try RemoteExecTarget.requireLocalFallbackAllowed(view, name: name)
            return nil
        }
        try RemoteExecTarget.requireHostAcceptsExec(place.host, "\(place.slot) runs on", workload, view)
        self.init(
            host: place.host.hostStatus.host, workload: workload.description,
            instance: place.slot.description, reportsReads: place.host.reportsReads
        )
    }

    /// Returns whether each local instance has been replaced by an instance of the newest version on another host. A replaced
    /// instance keeps running briefly after `mesh up` returns, and a command such as a migration must not run in the replaced
    /// instance.
    private static func isReplacedByInstanceElsewhere(_ local: [Instance], name: String, _ paths: MeshPaths)
        -> Bool
    {
        guard let workload = local.first.flatMap({ try? WorkloadName(argument: $0.workload) }),
            [workload.name, workload.description].contains(
                MeshDNSNames.replacingUnderscores(InstanceName(name).workload)),
            let order = DeploymentOrderDiskReader.readDeploymentOrder(
                forKey: PlacementOrder.storeKey(of: workload), scope: .domain, in: paths),
            let placement = order.spec?.placement, placement.home.isEmpty, case .number = placement.count,
            let domain = DomainHosts.connectIfRunning(paths), domain.mayDeployWorkload(workload),
            let view = try? domain.schedulerSnapshot()
        else { return false }
        let newest: [PlacedInstance] = view.instancesOfNewestVersion(of: workload)
        let own: [Slot] = view.hostStatus.assignments.keys.filter { $0.workload == workload }
        return !own.isEmpty && !newest.contains { $0.host == view.hostStatus.host }
            && own.allSatisfy { slot in
                newest.contains { $0.slot == slot && $0.claim.flags.contains(.settled) }
            }
    }

    private static func requireHostAcceptsExec(
        _ host: DomainHosts.Host, _ subject: String, _ workload: WorkloadName, _ view: DomainQuerySession
    ) throws(CommandError) {
        let name = host.hostStatus.host
        guard host.isAlive else {
            throw CommandError("\(subject) \(name), which is not responding", fix: "see mesh ps")
        }
        guard host.hostStatus.details.instances != nil else {
            throw CommandError(
                "\(subject) \(name), which runs an earlier release", fix: "run this command on \(name)")
        }
        guard view.domain?.mayDeployWorkload(workload) == true else {
            throw CommandError(
                "\(subject) \(name), and this host has no operator key for it",
                fix: "run this command on \(name), or "
                    + OperatorRoleDiagnostics.adviceForMissingSigningKey(
                        view.paths, keyCommand: "mesh trust operator-key"))
        }
    }

    /// Prints any warning from querying the other hosts. Throws if `--host` names another host, because the command must not then
    /// run on this host instead.
    private static func requireLocalFallbackAllowed(_ view: DomainQuerySession, name: String)
        throws(CommandError)
    {
        StandardError.write(view.warning)
        guard view.includesOwn else {
            throw CommandError(
                "\(view.known.first?.hostStatus.host ?? "that host") doesn't have \(name)", fix: "see mesh ps"
            )
        }
    }
}

extension DomainHosts.Host {
    var reportsReads: Bool {
        hostStatus.details.generation >= HostStatus.Details.projectsGeneration
    }

    fileprivate var runningSlots: [Slot] {
        hostStatus.details.instances?.map { $0.makeManagedWorkloadRow(at: KeyFiles.nowInWholeSeconds()) }
            .filter {
                $0.state == .running
            }.map(
                \.slot)
            ?? hostStatus.assignments.filter { $0.value.standing != .completed }.map(\.key)
    }
}
