// Tracks this host's alert conditions: those of its services, disk, memory, copies, backups, certificates, guest tokens and links.

import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct HostAlertDetector {
    var services: ServiceAlertTracker
    private let paths: MeshPaths
    private var others: [AlertCondition]
    private var copies = VolumeCopyFailureDetector()
    private var guestTokens = GuestTokenAlertDetector()
    private var links: PoolLinkAlertDetector = PoolLinkAlertDetector()
    private var reported = AgentAlertDebouncer()
    private var memory = ResourcePressureMonitor()

    /// Creates the tracker. `known` has the problems that the previous runner process had found.
    init(_ paths: MeshPaths, known: [AlertCondition]) {
        self.paths = paths
        services = ServiceAlertTracker(known)
        others = known.filter { !$0.kind.concernsService && $0.kind != .hostLost }
    }

    func activeAlertConditions(on host: String) -> [AlertCondition] {
        others + services.activeAlertConditions(hostName: host)
    }

    /// Checks the host for alert conditions, and returns the conditions that have begun or ended since the last call. `isOver` is
    /// true for a condition that has ended.
    mutating func detectRaisedAndResolvedAlerts(
        onHost host: String, _ placings: [PlacementContext], at now: MonotonicTime
    ) -> [(trouble: AlertCondition, isOver: Bool)] {
        var found =
            detectDiskAndMemoryAlerts(onHost: host, at: now) + detectBackupAlerts(onHost: host, placings)
            + detectCertificateAlerts(onHost: host, placings)
        found += guestTokens.detectGuestTokenAlerts(onHost: host, paths, at: now) {
            try? placings[0].trust.loadCurrentVerifier().bundle
        }
        found += links.detectLinkAlerts(onHost: host, paths, at: now) {
            (try? placings[0].trust.loadCurrentVerifier()).map { (placings[0].trust.poolPolicies, $0.bundle) }
        } usage: {
            PoolUsage(
                placings.flatMap { placing in
                    placing.works.keys.compactMap { placing.currentDeploymentOrder(of: $0)?.spec }
                }.filter(\.namesPools).compactMap(\.decodedConfiguration))
        }
        for placing in placings where placing.scope == .domain {
            found += copies.detectCopyProblems(
                onHost: host, Array(placing.works.values), placing.facts, known: others, at: now)
        }
        found += placings.flatMap(\.facts.setbacks).compactMap { setback in
            guard case .notUpdated = setback.cause else { return nil }
            return AlertCondition(.update, "\(setback.workload)", on: host, "run mesh check for details")
        }
        let files: [String] =
            [paths.siteTroublesFile]
            + (placings.contains { $0.scope == .domain } ? [paths.domainTroublesFile] : [])
        let (written, own) = (files.flatMap { readConditions(from: $0, host: host) }, Set(found.map(\.key)))
        found += reported.conditionsToRaise(reported: written, alreadyRaised: others, at: now).filter {
            !own.contains($0.key)
        }
        // If an alert was already raised, keep its original text, even if the figures in that text have changed.
        let former = others
        let keys = Set(found.map(\.key))
        others = found.map { trouble in former.first { $0.key == trouble.key } ?? trouble }
        return others.filter { !former.contains($0) }.map { ($0, false) }
            + former.filter { !keys.contains($0.key) }.map { ($0, true) }
    }

    private mutating func detectDiskAndMemoryAlerts(onHost host: String, at now: MonotonicTime)
        -> [AlertCondition]
    {
        var (found, reading) = ([AlertCondition](), ResourcePressureMonitor.Reading(of: paths))
        // If a disk alert is already raised, keep it until the free space is a fifth above the threshold that raised it.
        let margin = others.contains { $0.kind == .disk } ? reading.diskReserve / 5 : 0
        if reading.diskFree < reading.diskReserve + margin {
            let text =
                "\(reading.diskFree >> 20) of \(reading.diskTotal >> 20) MiB are free on the disk of \(paths.state)"
            found.append(AlertCondition(.disk, on: host, text))
        }
        reading.diskTotal = 0
        memory.updatePressure(with: reading, at: now)
        if memory.pressure?.isAcute == true {
            let text =
                "\(reading.memoryAvailable >> 20) of \(reading.memoryTotal >> 20) MiB of memory are available"
            found.append(AlertCondition(.memory, on: host, text))
        }
        return found
    }

    /// Returns the problems of late or failed backups. The error message is omitted, because it may contain a repository's password.
    private func detectBackupAlerts(onHost host: String, _ placings: [PlacementContext]) -> [AlertCondition] {
        var (found, facts, now) = ([AlertCondition](), HostPlacer.LocalHostState?.none, WallTime.current())
        for placing in placings {
            for work in placing.works.values where placing.scope == .host || work.homeHost == host {
                guard let settings = work.placement.data.backup,
                    let order = placing.currentDeploymentOrder(of: work.workload)
                else { continue }
                if facts == nil {
                    var surveyed = HostPlacer.LocalHostState()
                    VolumeLastUseTracker.addVolumesToHostState(paths, into: &surveyed)
                    facts = surveyed
                }
                guard let volume = work.volumes.first(where: { facts?.volumes.contains($0) == true }) else {
                    continue
                }
                let state = facts?.details.volumeRecord(of: volume)?.backups ?? VolumeRecord.BackupStatus()
                guard let text = state.problemDescription(settings, appliedAt: order.issuedAt, at: now) else {
                    continue
                }
                found.append(AlertCondition(.backup, "\(work.workload)", on: host, text))
            }
        }
        return found.sorted { $0.name < $1.name }
    }

    private func detectCertificateAlerts(onHost host: String, _ placings: [PlacementContext])
        -> [AlertCondition]
    {
        var (found, now) = ([AlertCondition](), WallTime.current())
        guard let issuer = PlacementContext.issuerCertificate(paths) else { return [] }
        // Raise the alert only if instances are assigned to this host. Otherwise the host's node process may not be running, and
        // that process is the one that gets the certificate of the host's certificate authority renewed.
        if CertificateLifetime(of: issuer).isRenewalOverdue(at: now),
            placings.contains(where: { !$0.placer.hostStatus.assignments.isEmpty })
        {
            let text = "expires at \(issuer.notAfter.rfc3339) and was not renewed in time"
            found.append(AlertCondition(.certificate, "host \(host)", on: host, text))
        }
        if let root = (try? placings[0].trust.loadCurrentVerifier())?.bundle.roots.map(\.notAfter).max(),
            root < now + Limits.certificateWarningDuration
        {
            found.append(
                AlertCondition(.certificate, "the domain's root", on: host, "expires at \(root.rfc3339)"))
        }
        return found
    }

    private func readConditions(from file: String, host: String) -> [AlertCondition] {
        let bytes = FileBytes.read(file, limit: Limits.alertFileBytesMaximum, followsLink: false)
        guard let bytes, let items = try? CBOR(canonical: bytes).asArray else { return [] }
        return items.compactMap(AlertCondition.init).map {
            AlertCondition($0.kind, $0.name, on: host, $0.text)
        }
    }
}

extension VolumeRecord.BackupStatus {
    /// Describes why the backups are late or failing, or returns nil if they are on schedule.
    func problemDescription(_ settings: BackupSettings, appliedAt: WallTime, at now: WallTime) -> String? {
        let last =
            time == 0
            ? "no backup exists yet" : "the last backup is from \(WallTime(seconds: Int64(time)).rfc3339)"
        guard trouble.isEmpty else {
            return "the \(isMade ? "restore test or cleanup" : "last attempt") failed; \(last)"
        }
        var schedule = settings.schedule
        if !schedule.isSet { try? schedule.parseSetting("@daily") }
        guard let since = backupScheduleStartTime(at: now),
            let due = time == 0
                ? appliedAt : schedule.nextStartTime(after: since, zoneOffset: TimeZones.utcOffsetSeconds),
            due + Limits.backupDelayMaximum < now
        else { return nil }
        return "a backup was due at \(due.rfc3339); \(last)"
    }
}

extension ResourcePressureMonitor.Reading {
    /// Measures memory and the disk of the state directory, which holds the images, logs and volumes.
    init(of paths: MeshPaths) {
        let usage = HostUsage(diskOf: paths.state)
        self.init()
        diskFree = usage.diskFree
        diskTotal = usage.diskTotal
        parseMemoryStats(meminfo: usage.memory, pressure: usage.stalls)
    }
}

extension Limits {
    /// How long after its scheduled time an unfinished backup is reported as late.
    static let backupDelayMaximum = MonotonicTime.Duration.seconds(3_600)
    static let certificateWarningDuration = MonotonicTime.Duration.seconds(14 * 86_400)
}
