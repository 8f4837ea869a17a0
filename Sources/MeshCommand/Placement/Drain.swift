import AgentLogic
import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

struct Drain: Command {
    static let configuration = CommandConfiguration(
        commandName: "drain",
        abstract: "Move a host's workloads to other hosts, so that it can be shut down.",
        discussion: """
            Each instance is stopped once its replacement is ready on another host. A workload with no other \
            eligible host keeps running, and is listed with the reasons. An exclusive workload is stopped \
            before its replacement starts, and is not moved from an unresponsive host unless --off is given.

            Services with volumes move with their data. With --off, they start from their latest copies, \
            whose ages are printed. A service without a recent copy waits until you choose: --accept-age 30m \
            shop/db uses an older copy, and --empty shop/db starts without data. The old host keeps its data.

            Exit codes: 0 the host has no workloads or service data left; 1 some remain, and keep running \
            there.
            """)

    @Argument(help: ArgumentHelp("Host name, as listed by mesh hosts.", valueName: "host")) var host: String
    @Flag(help: "Declare that the host is off and will stay off, so exclusive workloads may start elsewhere.")
    var off = false
    @Flag(
        help:
            """
            With --off: start from copies even if most hosts are unreachable, which may mean that this host \
            is the isolated one.
            """
    )
    var yes = false

    @Option(
        name: .customLong("empty"),
        help: ArgumentHelp(
            "With --off: start this workload with an empty volume. May be repeated.",
            valueName: "workload"))
    var empties: [String] = []

    @Option(
        name: .customLong("accept-age"), parsing: .upToNextOption,
        help: ArgumentHelp(
            "With --off: start the workload from its latest copy, if no older than the given age.",
            valueName: "age workload"))
    var accepted: [String] = []

    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard off || empties.isEmpty && accepted.isEmpty else {
            throw ValidationError("--empty and --accept-age require --off")
        }
        guard accepted.count % 2 == 0 else {
            throw ValidationError("--accept-age requires an age and a workload: --accept-age 30m shop/db")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let hosts = try DomainHosts.connectOrStart(options.directories.value)
        if try off || HostStatusLookup.isDeclaredPermanentlyOff(host, hosts) {
            return try declareHostDownAndFailOver(hosts)
        }
        let before = try hosts.allHosts().first { $0.hostStatus.host == host }?.hostStatus
        let (found, unchecked) = WritableLayerData.findOnHosts(only: host, options.directories.paths)
        for name in unchecked {
            UserNotices.send(
                Table.sanitized("warning: " + WritableLayerData.unresponsiveHostWarning(for: name)) + "\n")
        }
        for (_, files) in found {
            let line: String =
                "warning: \(files.workload) cannot move its own files in \(files.directory); if it "
                + "moves, they are set aside on \(host) (mesh volume list); to keep them with the "
                + "service, add to its volumes: - NAME:\(files.directory)"
            UserNotices.send(Table.sanitized(line) + "\n")
        }
        let synchronous = try SyncedCopyDrain(of: host, hosts)
        var answer = try HostStatusLookup.setSchedulingStatus(host, .drained, options)
        let ejected: Set<String> = try ejectedProjects(hosts)
        var failures =
            try HostStatusLookup.isAlive(host, hosts)
            ? try HomeHostDrainer.moveWorkloads(offHomeHost: host, excludingNamespaces: ejected, hosts: hosts)
            : []
        failures += ejected.sorted().map {
            "\($0) was ejected to docker, so its data isn't moved; remove it from mesh with mesh rm"
        }
        failures +=
            try waitForWorkloadsToLeave(hosts) + messagesForLocallyManagedWorkloads(hosts)
            + messagesForVolumesStillOnHost(hosts)
        failures += try synchronous.waitForReplacements()
        let warnings =
            synchronous.warnings
            + (try before.map { try warningsForDataLeftBehind(statusBeforeDrain: $0, hosts: hosts) } ?? [])
        answer.warning = (warnings + failures).map { Table.sanitized($0) + "\n" }.joined()
        guard !failures.isEmpty else { return answer }
        let facts = JSON.object(["host": .text(host), "duty": .text("drained"), "done": .bool(false)])
        let text = "\(host): isn't empty, and accepts no new workloads until mesh hosts uncordon \(host)"
        return CommandOutput(
            text: (options.json ? "\(facts)" : text) + "\n", exitCode: 1, warning: answer.warning)
    }

    /// Returns the stopped projects that `mesh eject` has handed over to docker. Docker now uses their bind mounts, so moving
    /// their volumes would mark live data as outdated. Only the host being drained knows which of its projects were handed over,
    /// so the result is empty on any other host.
    private func ejectedProjects(_ hosts: DomainHosts) throws -> Set<String> {
        let paths: MeshPaths = hosts.runner.paths
        guard host == ImageServerWorkload.localHostName(paths) else { return [] }
        let stopped: [VolumeGroup] = try hosts.volumeGroups().filter {
            $0.home == host && $0.members.allSatisfy(\.isStopped)
        }
        return Set(stopped.map(\.namespace)).filter {
            KnownProjects(paths).localMetadata(ofNamespace: $0).isEjected
        }
    }

    /// Waits until all instances that can move have left the host.
    ///
    /// - Returns: a reason for each workload that remains.
    private func waitForWorkloadsToLeave(_ hosts: DomainHosts) throws -> [String] {
        let begin = MonotonicTime.millisecondsExcludingSuspend()
        var told: Set<String> = []
        return try hosts.runner.wait(recheckMilliseconds: RunnerClient.clockRecheck) {
            () throws -> [String]? in
            let left = try HostStatusLookup.workloadsStillRunning(on: host, hosts)
            if left.isEmpty { return [] }
            let view = try hosts.schedulerSnapshot()
            func waits(_ name: WorkloadName) -> [BudgetBlockedDisruption] {
                view.placementReports(for: name).filter { $0.host == host }.flatMap(\.waits)
            }
            for wait in left.flatMap(waits).map(\.wording)
            where MonotonicTime.millisecondsExcludingSuspend() - begin > 2_000 && told.insert(wait).inserted {
                StandardError.write("mesh: \(Table.sanitized(wait))\n")
            }
            let once = Set(
                try HostStatusLookup.hostStatus(of: host, hosts).assignments.filter {
                    $0.value.flags.contains(.once)
                }
                .keys.map(\.workload))
            let stuck = left.filter { name in
                once.contains(name) || waits(name).contains(where: \.isPermanent)
                    || !view.placementReports(for: name).contains { $0.host != host && $0.runsOrCouldRun }
            }
            guard stuck.count == left.count,
                hosts.scope == .host || MonotonicTime.millisecondsExcludingSuspend() - begin > 5_000
            else { return nil }
            let reasons = stuck.map { name in
                guard !once.contains(name) else {
                    return
                        "\(name) stays on \(host) until it finishes; run mesh restart \(name) to start "
                        + "it again on another host"
                }
                let says =
                    waits(name).map(\.wording)
                    + view.placementReports(for: name).filter { $0.host != host }.map {
                        "\($0.host) \($0.wording)"
                    }
                let why = says.isEmpty ? "there is no other host" : says.joined(separator: "; ")
                return "\(name) stays on \(host): \(why)"
            }
            let advice = "If \(host) is permanently off: mesh hosts drain \(host) --off"
            return try reasons + (HostStatusLookup.isAlive(host, hosts) ? [] : [advice])
        }
    }

    /// Returns a message for each workload that the host being drained runs on its own, outside the domain's scheduling. No other
    /// host can take over such a workload.
    private func messagesForLocallyManagedWorkloads(_ hosts: DomainHosts) throws -> [String] {
        let own = try hosts.allHosts().first { $0.hostStatus.host == host && $0.isAlive }?.hostStatus.details
            .own
        return (own ?? []).sorted().map { "\($0) stays on \(host), which manages it locally" }
    }

    /// Returns a message for each group of services whose volumes are still on the host being drained, whether or not the
    /// services are running.
    private func messagesForVolumesStillOnHost(_ hosts: DomainHosts) throws -> [String] {
        try hosts.volumeGroups().filter { hosts.scope == .host || $0.home == host }.map {
            "the data of \($0.title) is still on \(host): \($0.volumes.joined(separator: ", "))"
        }
    }

    /// Returns warnings about data that didn't move with its workload.
    ///
    /// - Parameter before: the host's status before the drain.
    private func warningsForDataLeftBehind(statusBeforeDrain before: HostStatus, hosts: DomainHosts) throws
        -> [String]
    {
        let gone = Set(before.assignments.keys.map(\.workload)).subtracting(
            try HostStatusLookup.assignedWorkloads(of: host, hosts))
        let specs = try gone.sorted().compactMap { try hosts.deploymentOrder(of: $0)?.spec }
        let paths = hosts.runner.paths
        let lines = specs.flatMap { spec in
            (spec.decodedConfiguration.map {
                UnreplicatedWritableMount.findAll(in: $0, spec: spec, paths: paths)
            } ?? []).map { mount in
                let rest = if case .bind = mount { "" } else { ", and is set aside there (mesh volume list)" }
                return
                    "warning: \(spec.workload) moved without \(mount.displayText), which stays on \(host)\(rest)"
            }
        }
        let unseen = specs.filter { $0.imageNames.contains { ImageStore(paths: paths).image($0) == nil } }
        guard !unseen.isEmpty else { return lines }
        // The local host lacks images of the workloads in `unseen`, so it can't tell which volumes those images declare. Instead,
        // wait two seconds, and read the volumes from the status that the drained host reports.
        sleep(2)
        let aside = try HostStatusLookup.hostStatus(of: host, hosts).volumes.subtracting(before.volumes)
            .filter {
                volume in
                volume.contains("@") && !volume.contains("_files@")
                    && unseen.contains { volume.hasPrefix("\($0.workload)_") }
            }
        return lines
            + aside.sorted().map { "warning: a volume that an image declares stays on \(host), as \($0)" }
    }

    private func declareHostDownAndFailOver(_ hosts: DomainHosts) throws -> CommandOutput {
        // Accept an unknown host name if some workloads still have their volumes assigned to that host. The user may have
        // declared the host down earlier, and those workloads may still be waiting for it.
        if try !hosts.placedWorkloads().works.contains(where: { $0.homeHost == host }) {
            try HostStatusLookup.requireKnownHost(host, hosts)
        }
        try LostHostFailover.requireHostIsDown(host, hosts)
        let pairs = stride(from: 0, to: accepted.count, by: 2).map {
            (age: accepted[$0], workload: accepted[$0 + 1])
        }
        let lost = try LostHostFailover(host, empty: empties, accepted: pairs, hosts)
        let services: [WorkloadName] = try LostHostFailover.servicesToRestart(fromHost: host, hosts)
        var (begun, failures) = try lost.declareHostLost(isConfirmed: yes, hosts)
        failures += try LostHostFailover.waitUntilServicesStart(services, skippingHomeHost: host, hosts)
        let waiting = try WaitingWorkload.all(hosts).filter { $0.home == host }
        let exitCode: Int32 = failures.isEmpty && waiting.isEmpty ? 0 : 1
        guard !options.json else {
            let facts: JSON = .object([
                "host": .text(host), "duty": .text("off"), "done": .bool(exitCode == 0),
                "begun": .list(begun.map { .text($0) }), "waiting": .list(waiting.map(\.json)),
            ])
            return CommandOutput(text: "\(facts)\n", exitCode: exitCode, warning: failures)
        }
        return CommandOutput(
            text: Table.sanitized(
                "\(host): now counts as down, so its workloads may start on other hosts; once it is back, run mesh hosts uncordon"
            )
                + "\n"
                + begun.map { Table.sanitized($0) + "\n" }.joined() + waiting.map(\.text).joined(),
            exitCode: exitCode, warning: failures)
    }
}
