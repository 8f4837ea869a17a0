// Blocks a workload's start until a `mesh` subprocess has checked its volumes; see `VolumeDirectoryVerifier`.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class VolumeCheckScheduler {
    /// The checks of one workload's volumes, which run one after another.
    private struct CheckQueue {
        var running: (process: pid_t, occasion: VolumeCheckRequest.Trigger, request: VolumeCheckRequest)?
        /// The volume checks that must finish before the workload's next start.
        var queued: [(occasion: VolumeCheckRequest.Trigger, request: VolumeCheckRequest)] = []
        /// The last request that passed, and when that result expires.
        var passed: (request: VolumeCheckRequest, until: MonotonicTime)?
        /// When a failed pre-start volume check is retried; nil if no start is waiting.
        var retryAt: MonotonicTime?
        var hasPassed = false
    }

    private let launch: LauncherSpawner
    private let poller: EventPoller
    /// For each workload that has been removed but hasn't exited yet, one of the workload's instances.
    private var removed: [WorkloadName: InstanceSupervisor.SupervisedInstance] = [:]
    private var admissions: [WorkloadName: CheckQueue] = [:]

    init(launch: LauncherSpawner, poller: EventPoller) {
        self.launch = launch
        self.poller = poller
    }

    var nextRetryTime: MonotonicTime? { admissions.values.compactMap(\.retryAt).min() }

    /// Starts the volume checks that are due.
    ///
    /// - Returns: the slots that may not start until their volumes have passed a check.
    func startChecksAndListBlockedSlots(_ supervisor: InstanceSupervisor, at now: MonotonicTime) -> [Slot] {
        var held: [Slot] = []
        var waiting: Set<WorkloadName> = []
        for entry in supervisor.kept.values where !entry.spec.volumes.isEmpty {
            // Skip instances whose start isn't due yet. Blocking such a start now would remove the supervisor's timer, so its
            // volumes would never be checked.
            guard case .idle(let due?) = entry.phase, due <= now, !supervisor.held.contains(entry.slot),
                let request = volumeCheckRequest(for: entry)
            else {
                continue
            }
            let name: WorkloadName = entry.slot.workload
            let admission: CheckQueue = admissions[name] ?? CheckQueue()
            if let passed = admission.passed, passed.request == request, now < passed.until { continue }
            held.append(entry.slot)
            waiting.insert(name)
            guard admission.running == nil, admission.queued.isEmpty, admission.retryAt ?? now <= now else {
                continue
            }
            startVolumeCheck(request, admission.hasPassed ? .start : .firstStart, at: now)
        }
        for name in admissions.keys where !waiting.contains(name) { admissions[name]?.retryAt = nil }
        return held
    }

    /// Queues a volume check. After use, the check records the volumes' state. After a workload's removal, the check sets the
    /// volumes aside (keeps them under another name).
    func enqueueVolumeCheck(
        of entry: InstanceSupervisor.SupervisedInstance?, _ occasion: VolumeCheckRequest.Trigger
    ) {
        guard let entry, let request = volumeCheckRequest(for: entry),
            occasion != .removal || request.mounts.contains(where: { $0.source == .image })
        else { return }
        let name: WorkloadName = request.workload
        var admission: CheckQueue = admissions[name] ?? CheckQueue()
        admission.passed = nil
        admission.queued.removeAll { $0.occasion == occasion }
        admission.queued.append((occasion, request))
        admissions[name] = admission
        startNextVolumeCheck(for: name)
    }

    /// Remembers one instance of a removed workload, so that `setAsideImageVolumesIfRemoved` can later set aside the workload's image volumes.
    func rememberRemovedWorkload(_ name: WorkloadName, instance: InstanceSupervisor.SupervisedInstance?) {
        removed[name] = instance
    }

    /// Sets aside (keeps under another name) the image volumes of a removed workload, once the workload's last local instance has
    /// been removed.
    func setAsideImageVolumesIfRemoved(
        of name: WorkloadName, _ own: PlacementContext, _ placing: PlacementContext?
    ) {
        guard let entry = removed.removeValue(forKey: name), own.works[name] == nil,
            placing?.works[name] == nil
        else { return }
        enqueueVolumeCheck(of: entry, .removal)
    }

    func handleCheckProcessExit(of name: WorkloadName, placement placing: PlacementContext?) {
        guard let (process, occasion, request) = admissions[name]?.running else { return }
        let hasPassed: Bool = ChildProcess.wait(for: process) == 0
        let now = MonotonicTime.current()
        admissions[name]?.running = nil
        if occasion == .start || occasion == .firstStart {
            admissions[name]?.retryAt = hasPassed ? nil : now + Limits.examinationInterval
            admissions[name]?.passed = hasPassed ? (request, now + Limits.examinationInterval) : nil
            if hasPassed { admissions[name]?.hasPassed = true }
        }
        placing?.refreshVolumeLineages()
        startNextVolumeCheck(for: name)
        if occasion == .removal, admissions[name]?.running == nil { admissions[name] = nil }
    }

    var isExamining: Bool { admissions.values.contains { $0.running != nil } }

    /// The workloads whose volumes' state is being recorded after a program's exit, by a volume check that is running or queued.
    var workloadsBeingRecorded: Set<WorkloadName> {
        Set(
            admissions.filter { $1.running?.occasion == .use || $1.queued.contains { $0.occasion == .use } }
                .keys)
    }

    private func volumeCheckRequest(for entry: InstanceSupervisor.SupervisedInstance) -> VolumeCheckRequest? {
        guard !entry.spec.volumes.isEmpty else { return nil }
        var request = VolumeCheckRequest(entry.spec)
        if entry.placement.scope == .host { request.home = "" }
        return request.volumes.isEmpty ? nil : request
    }

    private func startNextVolumeCheck(for name: WorkloadName) {
        while admissions[name]?.running == nil, let next = admissions[name]?.queued.first {
            admissions[name]?.queued.removeFirst()
            startVolumeCheck(next.request, next.occasion, at: MonotonicTime.current())
        }
    }

    private func startVolumeCheck(
        _ request: VolumeCheckRequest, _ occasion: VolumeCheckRequest.Trigger, at now: MonotonicTime
    ) {
        let name: WorkloadName = request.workload
        let variables: [String] =
            launch.commandVariables + ["\(VolumeCheckRequest.variableName)=\(request.encoded().hex)"]
        admissions[name, default: CheckQueue()].retryAt = now + Limits.examinationInterval
        let words: [String] = [VolumeCheckRequest.subcommand, occasion.rawValue]
        guard let process = launch.startMeshCommand(words, with: variables, parentDeathSignal: SIGKILL) else {
            return
        }
        let pidfd = mesh_pidfd_open(process)
        guard pidfd >= 0 else { return ChildProcess.killAndReap(process) }
        admissions[name]?.retryAt = nil
        admissions[name]?.running = (process, occasion, request)
        poller.watch(pidfd, as: .examination(name, pidfd: pidfd))
    }
}

extension Limits {
    /// How often a blocked volume is checked again, so that a late mount unblocks it. A passed check stays valid for the same time.
    static let examinationInterval = MonotonicTime.Duration.seconds(2)
}
