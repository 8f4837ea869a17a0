// Writes this host's event history: instances that start, exit or move, deployments, and changes of state.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class HistoryRecorder {
    private let paths: MeshPaths
    private let files: HistoryPageStore
    /// Whether this is the first runner since the machine rebooted.
    private let hasBooted: Bool
    /// The socket of the request that is being answered.
    private var client: Int32 = -1
    /// The reason why each launcher was asked to stop, by process ID.
    private var reasons: [pid_t: String] = [:]
    private var unhealthy: Set<pid_t> = []
    /// The number of recorded exits of each program of a multi-program launcher.
    private var programEnds: [pid_t: [String: UInt64]] = [:]
    private var setbacks: Set<DeploymentProblemReport> = []
    private var refusals: [WorkloadName: HostStatus.WorkloadRefusal] = [:]
    /// Hosts that this host has recorded as lost.
    private var lost: Set<String> = []

    init(paths: MeshPaths, files: HistoryPageStore) {
        self.paths = paths
        self.files = files
        let boot = FileBytes.read("/proc/sys/kernel/random/boot_id", limit: 64)
        let former = FileBytes.read(paths.historyDirectory + "/boot", limit: 64, followsLink: false)
        hasBooted = former != nil && former != boot
        if former != boot {
            try? makePrivateDirectory(paths.historyDirectory)
            try? FileBytes.replace(paths.historyDirectory + "/boot", with: boot ?? [], isDurable: false)
        }
        guard hasBooted || files.journal.pages.isEmpty else { return }
        let text = hasBooted ? "host rebooted" : "history started on this host"
        files.add(HistoryEntry(.host, "", text, at: WallTime.current()))
    }

    /// Sets the socket of the current client. The history attributes the following changes to that client.
    func attributeChangesToClient(socket: Int32) { client = socket }

    func add(_ entry: HistoryEntry) { files.add(entry) }

    private func record(
        _ kind: HistoryEntry.Kind, _ slot: Slot, _ text: String, output: String = "",
        details: [String: String] = [:], at time: WallTime = WallTime.current(), count: UInt64 = 1
    ) {
        var entry = HistoryEntry(kind, "\(slot.workload)", text, output: output, details: details, at: time)
        // An instance that is being replaced, or an overlapping scheduled run, has an internal number that means nothing to
        // users. Record such an instance as number 0.
        entry.instance = UInt64(slot.number) < Limits.instancesMaximum ? slot.number : 0
        entry.count = count
        files.add(entry)
    }

    func record(_ kind: HistoryEntry.Kind, _ text: String, details: [String: String] = [:]) {
        files.add(HistoryEntry(kind, "", text, details: details, at: WallTime.current()))
    }

    /// Records an instance's start. `entry` must be the instance's state from before the start.
    func recordStart(of entry: InstanceSupervisor.SupervisedInstance) {
        guard !entry.slot.workload.isMeshOwn else { return }
        let text =
            entry.spec.schedule.isSet && !entry.runsAgain
            ? "started on schedule" : entry.failures > 0 ? "started again" : "started"
        let image = entry.spec.imageNames.first?.shortName
        record(.start, entry.slot, text, details: image.map { ["image": $0] } ?? [:])
    }

    /// Records an instance's exit. `entry` must be the instance's state from before the exit.
    ///
    /// - Parameter said: the program's last line of output.
    /// - Returns: the recorded text if the exit may raise an alert, otherwise nil.
    func recordExit(
        _ end: LauncherExitResult, of entry: InstanceSupervisor.SupervisedInstance, said: String,
        isShuttingDown: Bool
    )
        -> String?
    {
        let slot: Slot = entry.slot
        // Record refused connections first, because they preceded the exit and may be its cause.
        recordRefusedConnections()
        let reason = entry.phase.process.flatMap { reasons.removeValue(forKey: $0) }
        var details = end.details
        if entry.phase.isEnding, entry.endsUnhealthy == nil, end != .expired {
            guard !slot.workload.isMeshOwn else { return nil }
            details["reason"] = "asked"
            let why =
                reason
                ?? (isShuttingDown
                    ? "the host is shutting down"
                    : entry.isPredecessor ? "the new version took over" : "a stop was requested")
            record(.end, slot, "ended with \(end.summary) because \(why)", details: details)
            return nil
        }
        var (text, output) = (end.historyText, end.isClean ? "" : said)
        if case .notStarted(let why) = end { output = why }
        if case .exceeded = end { output = "" }
        if let answer = entry.endsUnhealthy {
            text = "stopped as unhealthy"
            output = answer
            details["reason"] = "unhealthy"
        }
        record(.end, slot, text, output: output, details: details)
        // Raise no alert for mesh's own workloads unless they fail repeatedly. They exit routinely, for example when the host
        // joins a domain.
        guard !slot.workload.isMeshOwn || entry.failures >= Limits.failuresBeforeMove else { return nil }
        return text
    }

    /// Records that an instance started by the previous runner is no longer running.
    func recordExitWhileRunnerWasDown(of slot: Slot) {
        let name = "\(slot.workload)"
        let kinds = [HistoryEntry.Kind.start.rawValue, HistoryEntry.Kind.end.rawValue]
        let last = files.journal.last {
            $0.name == name && $0.instance == slot.number && kinds.contains($0.kind)
        }
        guard last?.kind == kinds[0] else { return }
        let text = hasBooted ? "stopped when the host went down" : "exited while the runner was down"
        record(.end, slot, text, details: ["reason": hasBooted ? "reboot" : "unknown"])
    }

    /// Sets the reason to record when the instance exits.
    func setStopReason(of entry: InstanceSupervisor.SupervisedInstance?, _ reason: String) {
        guard let entry, case .running(let process, _) = entry.phase else { return }
        reasons[process] = reason
    }

    /// Records in the history that the instance has moved here, if another host still lists the instance as its own. Skips mesh's
    /// own workloads, those that run on every host, and those tied to the host that stores their volumes.
    func recordIfMovedFromAnotherHost(
        _ slot: Slot, placement placing: PlacementContext, at now: MonotonicTime
    ) {
        let placer = placing.placer
        let holders = placer.otherHostStatuses.filter { $0.assignments[slot] != nil }
        guard !slot.workload.isMeshOwn, placer.specs[slot.workload]?.placement.count != .eachHost,
            placing.works[slot.workload]?.homeHost.isEmpty == true,
            let former = holders.max(by: {
                $0.assignments[slot]?.epoch ?? 0 < $1.assignments[slot]?.epoch ?? 0
            })
        else { return }
        let why =
            if !placer.isAlive(former.host, at: now) {
                ", which is unreachable"
            } else if former.duty == .drained {
                ", which is drained or shutting down"
            } else if former.refusals[slot.workload] != nil {
                ", where it was failing"
            } else if let pressure = former.details.pressure {
                pressure.cause == .disk ? ", whose disk is nearly full" : ", which is low on memory"
            } else if former.assignments[slot]?.version != placing.works[slot.workload]?.version {
                ", to run the new version"
            } else {
                ""
            }
        record(
            .move, slot, "moved here from \(former.host)\(why)",
            details: ["from": former.host, "to": placing.host])
    }

    /// Passes a deployment that the `mesh` command has submitted to the scheduler (`placing`). Records the change or its
    /// rejection in the history.
    func acceptAndRecordDeployment(
        _ bytes: [UInt8], in placing: PlacementContext, localContext own: PlacementContext
    )
        throws(RunnerFailure)
        -> PlacementOrder
    {
        let given = PlacementOrder(accepted: bytes)
        var key = given?.key ?? ""
        if placing.scope == .host, case .host? = given?.subject { key = PlacementOrder.storeKey(ofHost: "") }
        // A deployment to all joined hosts may replace a deployment to this host alone, so look for the previous version there too.
        let former = (placing.orders[key] ?? (placing.scope == .domain ? own.orders[key] : nil))?.order
        let author = DeploymentRequester(at: client)
        do {
            let order = try placing.acceptSubmittedDeploymentOrder(bytes, at: MonotonicTime.current())
            if let entry = HistoryEntry(
                order, after: former, by: author.user, with: author.command, at: WallTime.current()),
                !entry.name.hasPrefix("mesh/")
            {
                files.add(entry)
            }
            return order
        } catch {
            recordRejectedDeployment(bytes, failure: error)
            throw error
        }
    }

    func recordRejectedDeployment(_ order: [UInt8], failure: RunnerFailure) {
        guard let name = PlacementOrder(accepted: order)?.spec?.workload else { return }
        let user: String = DeploymentRequester(at: client).user
        record(.refusal, Slot(name), "a deployment by \(user) was rejected: \(failure.what)")
    }

    func recordAlertSettingsChange(_ receivers: [AlertReceiver]) {
        let author = DeploymentRequester(at: client)
        let list = receivers.isEmpty ? "none" : receivers.map(\.label).joined(separator: ", ")
        record(.change, "alerts changed by \(author.user): \(list)", details: ["by": author.user])
    }

    // MARK: Instances

    func recordHealthChanges(_ supervisor: InstanceSupervisor) {
        var unhealthy: Set<pid_t> = []
        for entry in supervisor.kept.values where !entry.watches.isEmpty {
            guard case .running(let process, _) = entry.phase, let health = entry.overallHealth else {
                continue
            }
            let was = self.unhealthy.contains(process)
            if health.state == .unhealthy || was && health.state == .starting { unhealthy.insert(process) }
            if health.state == .unhealthy, !was {
                record(.health, entry.slot, "is unhealthy", output: health.reason)
            }
            if health.state == .healthy, was { record(.health, entry.slot, "is healthy again") }
        }
        self.unhealthy = unhealthy
    }

    /// Records the exits of individual programs, which a multi-program launcher restarts itself.
    func recordExitsInMultiProgramInstances(
        supervisor: InstanceSupervisor, launcherFiles instances: RunningInstanceLocator,
        onExit: (InstanceSupervisor.SupervisedInstance, String) -> Void
    ) {
        var all: [pid_t: [String: UInt64]] = [:]
        for entry in supervisor.kept.values {
            guard case .running(let process, _) = entry.phase, supervisor.begun[process] != nil,
                let path = instances.instanceFilePath(MeshPaths.programsName, of: process),
                let programs = FileBytes.read(path, limit: 1 << 16, followsLink: false).flatMap({
                    ProgramStatus.decodeList($0)
                })
            else { continue }
            for program in programs {
                let ends = program.restarts + (program.startsAgain ? 1 : 0)
                // If this launcher isn't our child, an earlier runner process started it. Assume that the earlier runner has
                // already written the program's exits so far to the history.
                let known = programEnds[process]?[program.name] ?? (isChildProcess(process) ? 0 : ends)
                all[process, default: [:]][program.name] = max(known, ends)
                guard ends > known, let status = program.lastEnd else { continue }
                let text =
                    "program \(program.name) ended with \(LauncherExitResult(waitStatus: status, said: "").text)"
                record(
                    .end, entry.slot, text, details: ["reason": "program", "program": program.name],
                    count: ends - known)
                onExit(entry, text)
            }
        }
        programEnds = all
    }

    /// Whether a process is this runner's child.
    private func isChildProcess(_ process: pid_t) -> Bool {
        var info = siginfo_t()
        return waitid(P_PID, id_t(process), &info, WEXITED | WNOHANG | WNOWAIT) == 0
    }

    func recordRefusedConnections() {
        let path = paths.refusedCallsFile
        guard access(path, F_OK) == 0, rename(path, path + ".taken") == 0 else { return }
        defer { unlink(path + ".taken") }
        for line in (FileBytes.read(path + ".taken", limit: 1 << 20, followsLink: false) ?? []).split(
            separator: UInt8(ascii: "\n"))
        {
            let parts = String(decoding: line, as: UTF8.self).split(separator: " ", maxSplits: 3).map(
                String.init)
            guard parts.count == 4, let time = UInt64(parts[0]), time < 1 << 47,
                let name = try? WorkloadName(namespace: parts[1], name: parts[2]), !name.isMeshOwn
            else { continue }
            record(
                .refusal, Slot(name), "a connection was refused",
                output: String(parts[3].dropping(prefix: "refused ")),
                at: WallTime(milliseconds: Int64(time)))
        }
    }

    // MARK: Placement events

    func recordDeploymentProblems(local own: PlacementContext, domain placing: PlacementContext?) {
        let all = Set(own.facts.setbacks + (placing?.facts.setbacks ?? []))
        for setback in all.subtracting(setbacks) {
            let (text, output): (String, String) =
                switch setback.cause {
                case .ended(let how): ("rolled back because the new version exited", how)
                case .unhealthy(let why):
                    ("rolled back because the new version is unhealthy", why)
                case .overridden(let host):
                    ("a change from \(host) overrode the change made on this host", "")
                case .notUpdated(let why): ("image update failed", why)
                case .orphaned: ("was deployed by a host that has been removed", "")
                case .undone: ("the last change from a removed host was reverted", "")
                }
            record(
                setback.wasOrderReplaced ? .change : .refusal, Slot(setback.workload), text, output: output)
        }
        setbacks = all
    }

    /// Records in the history why this host won't run certain workloads. An unmet requirement is recorded only if no other host
    /// accepts the workload either.
    func recordWorkloadRefusals(local own: PlacementContext, domain placing: PlacementContext?) {
        var all: [WorkloadName: HostStatus.WorkloadRefusal] = [:]
        for placing in [own, placing].compactMap({ $0 }) {
            for (name, refusal) in placing.placer.hostStatus.refusals
            where !name.isMeshOwn && refusal.kind != .failing {
                let isKnown = refusals[name] == refusal
                guard
                    isKnown || refusal.kind == .failed
                        || placing.placer.rolloutProgress(of: name, in: placing.scope).state == .refused
                else { continue }
                all[name] = refusal
                guard !isKnown else { continue }
                if refusal.kind == .failed {
                    record(
                        .refusal, Slot(name), "failed here and is left to other hosts", output: refusal.reason
                    )
                } else {
                    record(.refusal, Slot(name), "cannot run on this host: \(refusal.reason)")
                }
            }
        }
        refusals = all
    }

    /// Records hosts that have become unreachable, or reachable again. To avoid duplicates, a single host records each outage:
    /// among the live hosts that keep a history, the host whose name sorts first.
    func recordLostAndRecoveredHosts(
        _ lost: Set<String>, _ view: AlertIncidentLog.DomainHealthSnapshot, _ placing: PlacementContext
    ) {
        for host in self.lost.sorted() where view.silent[host] == nil {
            self.lost.remove(host)
            if view.living[host] != nil {
                record(.host, "\(host) is reachable again", details: ["host": host])
            }
        }
        let holders = view.living.keys.filter { $0 == view.host || placing.reports.heard[$0] != nil }
        guard holders.min() == view.host else { return }
        for host in lost.sorted() where self.lost.insert(host).inserted {
            record(.host, "\(host) is unreachable from \(view.host)", details: ["host": host])
        }
    }
}

extension WorkloadName {
    var isMeshOwn: Bool { IdentityPattern.meshOwn.matches(self) }
}

extension LauncherExitResult {
    /// The exit status without the program's output.
    fileprivate var summary: String {
        if case .exited(let code, _) = self { "exit code \(code)" } else { text }
    }

    fileprivate var historyText: String {
        switch self {
        case .expired: "was stopped at its deadline"
        case .exited, .killed, .lost: "ended with \(summary)"
        case .unseen: "exited with unknown status (started by a previous runner)"
        case .notStarted: "failed to start"
        case .unhealthy: "stopped as unhealthy"
        case .exceeded(let what): "was killed because it \(what)"
        }
    }

    fileprivate var details: [String: String] {
        switch self {
        case .exited(let code, _): ["reason": code == 0 ? "done" : "error", "exit_code": "\(code)"]
        case .killed(let signal): ["reason": "signal", "signal": "\(signal)"]
        case .unseen, .lost: ["reason": "unknown"]
        case .expired: ["reason": "deadline"]
        case .notStarted: ["reason": "not-started"]
        case .unhealthy: ["reason": "unhealthy"]
        case .exceeded: ["reason": "memory"]
        }
    }
}
