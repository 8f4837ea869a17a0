// Moves volumes to another host by carrying out the steps that a `VolumeMoveController` chooses. Used by `mesh volume move`,
// `mesh volume restore`, `mesh hosts drain` and `mesh eject`.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct VolumeGroupMover {
    private let group: VolumeGroup
    private let host: String
    private let hosts: DomainHosts
    /// The name of an earlier version of a volume, kept on the host that stores the volume. That version replaces the volume
    /// while the services are stopped.
    var aside: String?

    package init(_ group: VolumeGroup, to host: String, _ hosts: DomainHosts) throws {
        self.group = group
        self.host = host
        self.hosts = hosts
        guard hosts.mayOperateAllServices(in: group) else {
            throw CommandError(
                "this host has no operator key for \(group.title)",
                fix: OperatorRoleDiagnostics.adviceForMissingSigningKey(
                    hosts.runner.paths, keyCommand: "mesh trust operator-key"))
        }
        guard
            let home = try hosts.allHosts().first(where: { $0.hostStatus.host == group.home && $0.isAlive })?
                .hostStatus
        else {
            throw CommandError(
                "the data of \(group.title) is on \(group.home), which is not responding",
                fix: "run mesh ps to see how to start without that host")
        }
        guard home.details.copiesVolumes else {
            throw CommandError(
                "the mesh release on \(group.home) cannot move volumes", fix: "upgrade that host")
        }
        if host != group.home,
            let reason = VolumeGroupMover.errorIfMountPinsGroup(group, to: home, paths: hosts.runner.paths)
        {
            throw reason
        }
    }

    /// Returns an error if a mount keeps the volumes in `group` from leaving their host. Either the group's services have a mount
    /// that can't move, or another project mounts the group's data.
    private static func errorIfMountPinsGroup(_ group: VolumeGroup, to home: HostStatus, paths: MeshPaths)
        -> CommandError?
    {
        if let mount = group.fixedMount {
            return CommandError(
                "\(group.title) stays on \(group.home) with \(mount.displayName), which cannot be moved",
                fix: mount.role == .local
                    ? "mesh plan shows why that mount is local"
                    : "upgrade all hosts, and apply its file again"
            )
        }
        return group.otherProjectWorkloadUsingData(
            on: home, in: Array(DeploymentOrderDiskReader.specs(in: paths).values)
        ).map {
            CommandError(
                "\(group.title) stays on \(group.home), where \($0.workload) mounts \($0.path)",
                fix: "stop that workload first")
        }
    }

    private func returnBindMountsToOriginalPaths(over link: AuthenticatedHostConnection) throws {
        try link.send(aside.map(HostMessage.useAside) ?? .returnToOrigin(volume: group.volumes[0]))
        for line in String(
            decoding: try link.receiveBytesResponse(within: AuthenticatedHostConnection.workSeconds),
            as: UTF8.self
        ).split(
            separator: "\n")
        {
            UserNotices.send(Table.sanitized("mesh: \(host): \(line)") + "\n")
        }
    }

    /// Moves the volumes to the target host, and waits until their services run again.
    ///
    /// - Parameter returns: if true, a bind mount whose data first came from the target host replaces its original directory there.
    /// - Returns: a description of the outcome, to be printed after the service's name.
    package func moveAndWaitForServices(replacingOriginalDirectories returns: Bool = false) throws
        -> OutcomeText
    {
        let begin: Int = try runStepsAndReturnStopTime(
            VolumeMoveController(group, to: host, returns: returns))
        try waitUntilServicesStart()
        guard host != group.home else {
            return OutcomeText("the data is now on \(host)", json: "is on \(host)")
        }
        let away = HumanReadable.duration(milliseconds: MonotonicTime.millisecondsExcludingSuspend() - begin)
        let moved: OutcomeText = OutcomeText(
            "moved to \(host) with its data", json: "has moved to \(host) with its data")
        guard !group.members.allSatisfy(\.isStopped) else { return moved }
        return moved.followed(by: OutcomeText("after \(away) of downtime", json: "was away for \(away)"))
    }

    private func waitUntilServicesStart() throws {
        for member in group.members where !member.isStopped {
            if case .failed(let why, _) = try hosts.waitUntilPlaced(member.spec.workload) {
                throw CommandError(
                    "\(member.spec.workload) has its data on \(host), but is not running there: \(why)",
                    fix:
                        "see mesh why \(member.spec.workload), or go back: mesh volume move \(group.volumes[0]) \(group.home)"
                )
            }
        }
    }

    private func requestSnapshotTransfer(from source: AuthenticatedHostConnection, isFinalPass isLast: Bool)
        throws -> UInt64
    {
        do {
            // The last pass needn't list the workloads. By then the source host has processed the order to stop those workloads,
            // so its deployment orders are known to be current.
            let answer = try source.requestVolumeCopyUpdate(
                group.volumes[0], targetHost: host, isFinalPass: isLast,
                workloads: isLast ? [] : group.workloads)
            guard case .renewed(_, let time, _) = answer else { throw HostMessage.unexpected }
            return time
        } catch {
            throw CommandError(
                "\(group.title) stays on \(group.home): \(CommandError(error).what)",
                fix: CommandError(error).fix)
        }
    }

    /// Runs the controller's steps to completion. Returns the time at which the group was stopped, from
    /// `MonotonicTime.millisecondsExcludingSuspend`.
    private func runStepsAndReturnStopTime(_ first: VolumeMoveController) throws -> Int {
        var controller: VolumeMoveController = first
        let volume: String = group.volumes[0]
        var links: [String: AuthenticatedHostConnection] = [:]
        func link(_ name: String) throws -> AuthenticatedHostConnection {
            let link: AuthenticatedHostConnection =
                try links[name]
                ?? CommandError.withHostPrefix(name) {
                    try AuthenticatedHostConnection(to: name, hosts.runner.paths)
                }
            links[name] = link
            return link
        }
        func sendRequest(_ name: String, _ request: HostMessage) throws {
            let link: AuthenticatedHostConnection = try link(name)
            try CommandError.withHostPrefix(name) { try link.request(request) }
        }
        var (stoppedAt, sentAt): (Int, UInt64) = (0, 0)
        var pause: TemporaryServiceStop?
        var handlers: [(Int32, sig_t?)] = []
        defer { for (number, handler) in handlers { signal(number, handler) } }
        do {
            while let step = try waitForNextStep(of: &controller) {
                switch step {
                case .prepare:
                    try sendRequest(host, .prepare(volume: volume))
                    _ = try link(group.home)
                    UserNotices.send(
                        Table.sanitized("mesh: copying the data of \(group.title) to \(host)") + "\n")
                case .send(let isLast):
                    sentAt = try requestSnapshotTransfer(from: link(group.home), isFinalPass: isLast)
                case .stop(let current):
                    // Ignore termination signals from here on, because Ctrl-C could leave the service stopped.
                    handlers = [SIGINT, SIGHUP, SIGTERM].map { ($0, signal($0, SIG_IGN)) }
                    stoppedAt = MonotonicTime.millisecondsExcludingSuspend()
                    // Leave out the services that are already paused. `mesh eject` pauses its services itself before it moves
                    // their volumes.
                    let stop = try TemporaryServiceStop(
                        of: current.members.map(\.spec.workload), hosts, includesPaused: false)
                    try sendRequest(group.home, .hold(volume: volume, orders: stop.resumptionOrders))
                    pause = stop
                    try stop.pauseServices()
                case .wait: break
                case .adopt: try sendRequest(host, .adopt(volume: volume, time: sentAt))
                case .returnToOrigin: try returnBindMountsToOriginalPaths(over: link(host))
                case .resume: try pause?.resume()
                case .rehome(let current): try current.setHomeHost(host, hosts)
                }
            }
        } catch {
            if controller.resumesAfterFailure { pause?.resumeAfterFailure() }
            throw (error as? VolumeMoveController.Failure).map(commandError) ?? error
        }
        return stoppedAt
    }

    /// Blocks until the controller returns a step other than `.wait`, or nil if the move is complete.
    private func waitForNextStep(of controller: inout VolumeMoveController) throws
        -> VolumeMoveController.MoveStep?
    {
        var step: VolumeMoveController.MoveStep?
        try hosts.runner.wait(deadline: nil, recheckMilliseconds: 1_000) {
            let groups: [VolumeGroup] = try hosts.volumeGroups {
                !$0.volumes.isEmpty && $0.workload.namespace == group.namespace
            }
            step = try controller.nextStep(groups, hosts.fetchDomainVolumeView(), at: .current())
            if case .wait? = step { return false }
            return true
        }
        return step
    }

    private func commandError(of failure: VolumeMoveController.Failure) -> CommandError {
        switch failure {
        case .changed:
            CommandError(
                "\(group.title) was changed during its move", fix: "see mesh ps --wide, and try again")
        case .started:
            CommandError("\(group.title) was started on \(group.home) during its move", fix: "try again")
        case .silentHome:
            CommandError("\(group.title) stays on \(group.home): it doesn't answer", fix: "see mesh hosts")
        case .doesNotEnd:
            CommandError("\(group.title) did not stop on \(group.home)", fix: "see mesh ps --wide")
        }
    }

    /// Moves the services with volumes from `host` to the best host that accepts them, for `mesh hosts drain`. Skips the services
    /// in `namespaces`, and the groups in which a service's budget allows no downtime.
    ///
    /// - Returns: error messages for the other services that didn't move, or don't run on their new host.
    static func moveVolumeGroups(
        offHost host: String, excludingNamespaces namespaces: Set<String>, hosts: DomainHosts
    )
        throws
        -> [String]
    {
        var failures: [String] = []
        for group in try hosts.volumeGroups() where hosts.scope == .domain && group.home == host {
            guard !namespaces.contains(group.namespace),
                let open = group.candidateHostsForDrain(in: try hosts.fetchDomainVolumeView())
            else { continue }
            var reasons = open.isEmpty ? ["mesh: no other reachable host is eligible for \(group.title)"] : []
            for target in open
            where try hosts.volumeGroups().contains(where: { $0.home == host && $0.volumes == group.volumes })
            {
                do {
                    let outcome = try VolumeGroupMover(group, to: target, hosts).moveAndWaitForServices()
                    UserNotices.send(Table.sanitized("mesh: \(group.title): \(outcome.text)") + "\n")
                    reasons = []
                } catch { reasons.append("mesh: \(CommandError(error))") }
            }
            failures += reasons
        }
        return failures
    }
}
