// Keeps the history and the alerts going: once in each round of the runner's loop it records the changes that nobody announces,
// and exchanges pages, records and reports with the domain.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

struct HistoryState {
    var files: HistoryFiles
    var managers = DomainManagerKeys()
    /// Whether this is the first runner since the machine has started.
    let hasBooted: Bool
    /// The socket of the request that is being answered.
    var client: Int32 = -1
    /// Why each launch was asked to end.
    var reasons: [pid_t: String] = [:]
    fileprivate var unhealthy: Set<pid_t> = []
    /// The recorded ends of each of a launch's several programs.
    fileprivate var programEnds: [pid_t: [String: UInt64]] = [:]
    fileprivate var setbacks: Set<Setback> = []
    fileprivate var refusals: [WorkloadName: HostStatus.Refusal] = [:]
    /// Hosts whose loss this one has recorded.
    fileprivate var lost: Set<String> = []
    fileprivate var readers: [X25519PublicKey] = []
    fileprivate var lookedAt: MonotonicTime?

    init(_ paths: MeshPaths) {
        files = HistoryFiles(paths)
        let boot = FileBytes.read("/proc/sys/kernel/random/boot_id", limit: 64)
        let former = FileBytes.read(paths.historyDirectory + "/boot", limit: 64, followsLink: false)
        hasBooted = former != nil && former != boot
        if former != boot {
            try? makeOwnDirectory(paths.historyDirectory)
            try? FileBytes.replace(paths.historyDirectory + "/boot", with: boot ?? [], isDurable: false)
        }
        guard hasBooted || files.journal.pages.isEmpty else { return }
        let text = hasBooted ? "the host has started again" : "the history of this host begins"
        files.add(HistoryEntry(.host, "", text, at: WallTime.current()))
    }
}

extension Runner {
    /// This host's name in its domain, or else its own.
    var hostName: String { placing?.host ?? own.host }

    func nextHistory(at now: MonotonicTime) -> MonotonicTime? {
        let next = history.files.next(isShared: placing?.isHeard(at: now) == true)
        return .earlier(.earlier(next, nextLook(at: now)), alerting.next)
    }

    private func nextLook(at now: MonotonicTime) -> MonotonicTime {
        let isWatchful: Bool = placing == nil ? alerting.isOn : !calm.isCalm
        return history.lookedAt.map { $0 + Limits.troubleDuration * (isWatchful ? 1 : 5) } ?? now
    }

    func tendHistory(at now: MonotonicTime) {
        let isNew = alerting.readSettings()
        if isNew { recordSettings() }
        if isNew || nextLook(at: now) <= now { look(at: now) }
        recordHealth()
        recordRefusedCalls()
        recordSetbacks()
        troubles.services.review(supervisor, at: now)
        history.files.save(at: now)
        if let placing { hearDomain(placing, at: now) }
        tendAlerts(at: now)
        history.files.save(at: now)
        guard let placing, placing.isHeard(at: now) else { return }
        if history.readers != history.managers.readers {
            history.readers = history.managers.readers
            history.files.reseal(for: history.readers)
            alerting.isUnshared = true
        }
        history.files.share(by: placing, for: history.readers, at: now)
        shareAlerts(placing)
        tellStore(placing, at: now)
    }

    private func hearDomain(_ placing: Placing, at now: MonotonicTime) {
        if placing.reports.hasEntered {
            placing.reports.hasEntered = false
            history.files.enterStore(at: now)
            history.readers = []
            alerting.isUnshared = true
            reviewManagers()
        }
        for (key, value) in placing.reports.takeInbox() {
            if key.hasPrefix(HistoryPage.keyPrefix) {
                history.files.hear(key, value, as: placing.host, history.managers.own?.seal, at: now)
            } else if case let host = String(key.dropFirst(ManagerRecord.keyPrefix.count)),
                host != placing.host,
                let record = history.managers.hear(value, of: host), let key = history.managers.own
            {
                alerting.merge(record, key)
            }
        }
    }

    /// Checks everything that is read from files, or changes by time alone.
    private func look(at now: MonotonicTime) {
        history.lookedAt = now
        reviewManagers()
        for (trouble, isOver) in troubles.look(as: hostName, [own, placing].compactMap { $0 }, at: now) {
            let text = isOver ? "resolved: \(trouble.title)" : "\(trouble.title): \(trouble.text)"
            let name = trouble.workload == nil ? "" : trouble.name
            history.files.add(
                HistoryEntry(
                    .trouble, name, text, details: ["trouble": trouble.kind.rawValue], at: WallTime.current())
            )
        }
        recordPrograms(at: now)
        recordRefusals()
    }

    private func reviewManagers() {
        guard let placing else {
            history.managers = DomainManagerKeys()
            return
        }
        guard history.managers.review(placing), let key = history.managers.own else { return }
        for record in history.managers.records.values { alerting.merge(record, key) }
        alerting.isUnshared = true
    }

    private func recordSettings() {
        let author = OrderAuthor(at: history.client)
        let receivers = alerting.settings.receivers
        let list = receivers.isEmpty ? "none" : receivers.map(\.label).joined(separator: ", ")
        record(.change, "alerts changed by \(author.user): \(list)", details: ["by": author.user])
    }

    // MARK: Instances

    private func recordHealth() {
        var unhealthy: Set<pid_t> = []
        for entry in supervisor.kept.values where !entry.watches.isEmpty {
            guard case .running(let process, _) = entry.phase, let health = entry.standing else { continue }
            let was = history.unhealthy.contains(process)
            if health.state == .unhealthy || was && health.state == .starting { unhealthy.insert(process) }
            if health.state == .unhealthy, !was {
                record(.health, entry.slot, "is unhealthy", output: health.reason)
            }
            if health.state == .healthy, was { record(.health, entry.slot, "is healthy again") }
        }
        history.unhealthy = unhealthy
    }

    /// A launch with several programs starts each of them again by itself.
    private func recordPrograms(at now: MonotonicTime) {
        var all: [pid_t: [String: UInt64]] = [:]
        for entry in supervisor.kept.values {
            guard case .running(let process, _) = entry.phase, supervisor.begun[process] != nil,
                let path = instances.path(MeshPaths.programsName, of: process),
                let programs = FileBytes.read(path, limit: 1 << 16, followsLink: false).flatMap({
                    ProgramStatus.read($0)
                })
            else { continue }
            for program in programs {
                let ends = program.restarts + (program.startsAgain ? 1 : 0)
                // For a launch that an earlier runner has started, the ends so far are on record.
                let known = history.programEnds[process]?[program.name] ?? (waitsFor(process) ? 0 : ends)
                all[process, default: [:]][program.name] = max(known, ends)
                guard ends > known, let status = program.lastEnd else { continue }
                let text =
                    "its program \(program.name) ended with \(ProcessEnd(waitStatus: status, said: "").text)"
                record(
                    .end, entry.slot, text, details: ["reason": "program", "program": program.name],
                    count: ends - known)
                troubles.services.programEnded(entry, text, at: now)
            }
        }
        history.programEnds = all
    }

    /// Whether a process is this runner's child.
    private func waitsFor(_ process: pid_t) -> Bool {
        var info = siginfo_t()
        return waitid(P_PID, id_t(process), &info, WEXITED | WNOHANG | WNOWAIT) == 0
    }

    func recordRefusedCalls() {
        let path = files.paths.refusedCallsFile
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
                .refusal, Slot(name), "a call was refused",
                output: String(parts[3].dropping(prefix: "refused ")),
                at: WallTime(milliseconds: Int64(time)))
        }
    }

    // MARK: Placers

    private func recordSetbacks() {
        let all = Set(own.facts.setbacks + (placing?.facts.setbacks ?? []))
        for setback in all.subtracting(history.setbacks) {
            let (text, output): (String, String) =
                switch setback.cause {
                case .ended(let how): ("went back to its former version, since the new one ended", how)
                case .unhealthy(let why):
                    ("went back to its former version, since the new one is unhealthy", why)
                case .overridden(let host): ("a change from \(host) has replaced the one from here", "")
                case .notUpdated(let why): ("its image wasn't updated", why)
                case .orphaned: ("runs by an order of a removed host", "")
                case .undone: ("the last change of a removed host was undone", "")
                }
            record(setback.hasReplaced ? .change : .refusal, Slot(setback.workload), text, output: output)
        }
        history.setbacks = all
    }

    /// A host's lack of something is an event only where no other host takes the workload.
    private func recordRefusals() {
        var all: [WorkloadName: HostStatus.Refusal] = [:]
        for placing in [own, placing].compactMap({ $0 }) {
            for (name, refusal) in placing.placer.hostStatus.refusals
            where !name.isMeshOwn && refusal.kind != .failing {
                let isKnown = history.refusals[name] == refusal
                guard
                    isKnown || refusal.kind == .failed
                        || placing.placer.progress(of: name, in: placing.scope).state == .refused
                else { continue }
                all[name] = refusal
                guard !isKnown else { continue }
                if refusal.kind == .failed {
                    record(.refusal, Slot(name), "is left to other hosts", output: refusal.reason)
                } else {
                    record(.refusal, Slot(name), "can't run on this host: \(refusal.reason)")
                }
            }
        }
        history.refusals = all
    }

    /// The first of the living hosts that keep a history records it for all.
    func recordLosses(_ lost: Set<String>, _ view: AlertLedger.View, _ placing: Placing) {
        for host in history.lost.sorted() where view.silent[host] == nil {
            history.lost.remove(host)
            if view.living[host] != nil { record(.host, "\(host) answers again", details: ["host": host]) }
        }
        let holders = view.living.keys.filter { $0 == view.host || placing.reports.heard[$0] != nil }
        guard holders.min() == view.host else { return }
        for host in lost.sorted() where history.lost.insert(host).inserted {
            record(.host, "\(host) doesn't answer \(view.host)", details: ["host": host])
        }
    }
}

extension Limits {
    /// How often disk, memory, backups and certificates are looked at. A host alone without alerts takes five times as long.
    static let troubleDuration = MonotonicTime.Duration.seconds(2)
}
