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
        /// The last volume check that succeeded, and the time until which its result stays valid.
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
    /// - Returns: the instances that may not start until their volumes have passed a check.
    func startChecksAndListBlockedSlots(_ supervisor: InstanceSupervisor, at now: MonotonicTime) -> [Slot] {
        var held: [Slot] = []
        var waiting: Set<WorkloadName> = []
        for entry in supervisor.kept.values where !entry.spec.volumes.isEmpty {
            // Skip an instance that isn't due to start yet. Blocking the instance now would remove its start timer in the
            // supervisor, and its volumes would then never be checked.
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

    /// Queues a volume check. If `occasion` is `.use`, a program has used the volumes, and the check records their state. If it
    /// is `.removal`, the workload was removed, and the check renames the volumes that its image declares, so that their data is
    /// kept.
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

    /// Remembers one instance of a removed workload. `setAsideImageVolumesIfRemoved` later uses the instance to find the volumes
    /// that the workload's image declares.
    func rememberRemovedWorkload(_ name: WorkloadName, instance: InstanceSupervisor.SupervisedInstance?) {
        removed[name] = instance
    }

    /// Renames the volumes that a removed workload's image declares, so that their data is kept. Call this once the workload's
    /// last instance on this host has been removed.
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

    /// The workloads with a running or queued check that records the state of their volumes after a program has exited.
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
    /// How often a volume that failed its check is checked again, in case its file system is mounted late. A successful check
    /// stays valid for the same duration.
    static let examinationInterval = MonotonicTime.Duration.seconds(2)
}
