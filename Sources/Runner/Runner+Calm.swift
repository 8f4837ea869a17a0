// Heartbeats wake the runner of a domain each second. While nothing changes, it passes them on and leaves its other work alone.

import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct CalmWatch {
    /// Whether a heartbeat alone needs no turn of the runner's work.
    fileprivate(set) var isCalm = false
    /// Whether anything but a plain heartbeat has come since the last turn.
    var hasEvent = true
    fileprivate var changedAt = MonotonicTime(nanoseconds: 0)
    fileprivate var turnedAt = MonotonicTime(nanoseconds: 0)
    /// The files by which other processes tell the runner something, as of the last turn.
    fileprivate var paths: [String] = []
    fileprivate var stamps: [ChangeStamp] = []
    /// The wall clock's lead over the monotonic one, in milliseconds.
    fileprivate var clockLead: Int64 = 0
    fileprivate var comparesAt = MonotonicTime(nanoseconds: 0)
    /// Made at the first calm. Where the kernel won't report changes, the files are compared at each heartbeat.
    fileprivate var signal: ChangeSignal?
    /// Whether `stamps` hold until the next signal.
    fileprivate var areStampsCurrent = false
    fileprivate var heldHosts: [String] = []

    mutating func disturb(at now: MonotonicTime) { (isCalm, changedAt) = (false, now) }

    /// Ends the calm if a file or the clock has changed.
    fileprivate mutating func compare(at now: MonotonicTime) {
        let lead: Int64 = WallTime.current().milliseconds - Int64(now.nanoseconds / 1_000_000)
        if abs(lead - clockLead) > 1_000 { disturb(at: now) }
        clockLead = lead
        guard !areStampsCurrent, comparesAt <= now else { return }
        comparesAt = now + Limits.heartbeatInterval * 3 / 4
        areStampsCurrent = signal?.watch(paths) == true
        let found: [ChangeStamp] = paths.map(ChangeStamp.init)
        if found != stamps { disturb(at: now) }
        stamps = found
    }

    /// A directory with one of the files has changed.
    mutating func takeSignal() {
        signal?.clear()
        areStampsCurrent = false
    }
}

extension Runner {
    /// Sends the heartbeat, if that is all that there is to do.
    ///
    /// - Parameter due: the earliest time of the runner's timers.
    func onlyBeats(before due: MonotonicTime?, at now: MonotonicTime) -> Bool {
        guard let placing else { return false }
        calm.compare(at: now)
        // A turn's work grows with the domain, so a large one makes no turn for each heartbeat.
        let isTooSoon: Bool =
            now < calm.turnedAt + Limits.heartbeatInterval * 3 / 4 && placing.placer.isLargeDomain
        guard calm.isCalm || isTooSoon, !calm.hasEvent, !placing.isOutdated, !placing.leases.hasInbox,
            !placing.reports.hasInbox,
            MonotonicTime?.earlier(due, placing.next).map({ now < $0 }) != false
        else { return false }
        alerting.view.stayAwake(at: now)
        placing.beat(at: now)
        tellStore(placing, at: now)
        return true
    }

    /// After each turn of the runner's work.
    func reviewCalm(at now: MonotonicTime) {
        (calm.hasEvent, calm.turnedAt) = (false, now)
        guard let placing else { return calm.disturb(at: now) }
        if case let held = placing.placer.heldHosts, held != calm.heldHosts {
            if calm.heldHosts.isEmpty {
                log(
                    "many hosts have fallen silent at once, so their work is replaced slowly: \(held.joined(separator: ", "))"
                )
            }
            calm.heldHosts = held
        }
        let isStarting: Bool = supervisor.kept.values.contains { entry in
            entry.phase.process.map { !supervisor.lasting.contains($0) } ?? false
        }
        let changedAt = max(calm.changedAt, own.changedAt, placing.changedAt, placing.placer.hostsChangedAt)
        let wasCalm: Bool = calm.isCalm
        calm.isCalm =
            now - changedAt >= Limits.quietTurnsDuration && !isStarting && placing.isHeard(at: now)
            && !placing.pressure.isRising && handsOverUntil == nil && !isRelayBehind
        guard calm.isCalm, !wasCalm else { return }
        let paths: MeshPaths = files.paths.withDomain
        let keys: [String] = Set([paths.policyKeyDirectory, paths.policyDirectory]).sorted()
        let watched: [String] =
            [
                paths.trustBundleFile, paths.policyFile, paths.issuerCertificateFile, paths.replacedFile,
                paths.alertSettingsFile, paths.siteTroublesFile, paths.domainTroublesFile,
            ] + keys + VolumeUses.watchedPaths(paths)
        guard watched != calm.paths else { return }
        // A further turn covers changes from before these stamps.
        (calm.paths, calm.stamps, calm.hasEvent) = (watched, watched.map(ChangeStamp.init), true)
        placing.measuresAt = now
        calm.areStampsCurrent = false
        guard calm.signal == nil, let signal = ChangeSignal() else { return }
        calm.signal = signal
        watch(signal.descriptor, as: .files)
    }
}

extension Limits {
    /// For so long after a change, each heartbeat brings a turn of the runner's work.
    static let quietTurnsDuration = MonotonicTime.Duration.seconds(10)
}
