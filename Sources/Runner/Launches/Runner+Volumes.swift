// A workload with data starts only after `mesh` has found its volumes to be the right ones (`VolumeGate`).

import CLinuxShims
import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

/// The examinations of one workload's volumes, which run one after another.
struct VolumeAdmission {
    fileprivate var running:
        (process: pid_t, occasion: VolumeExamination.Occasion, request: VolumeExamination)?
    /// Examinations that come before the next start.
    fileprivate var queued: [(occasion: VolumeExamination.Occasion, request: VolumeExamination)] = []
    /// The request that has just passed, and until when its instances may start by that.
    fileprivate var passed: (request: VolumeExamination, until: MonotonicTime)?
    /// When a start that has failed is examined again; nil while none waits.
    fileprivate(set) var retryAt: MonotonicTime?
    fileprivate var hasPassed = false
}

extension Runner {
    /// Starts the examinations that are due.
    ///
    /// - Returns: the slots that may not start now.
    func slotsWithoutVolumes(at now: MonotonicTime) -> [Slot] {
        var held: [Slot] = []
        var waiting: Set<WorkloadName> = []
        for entry in supervisor.kept.values where !entry.spec.volumes.isEmpty {
            // A later start is examined when it is due, so the supervisor has to wake for it.
            guard case .idle(let due?) = entry.phase, due <= now, !supervisor.held.contains(entry.slot),
                let request = examination(of: entry)
            else {
                continue
            }
            let name: WorkloadName = entry.slot.workload
            let admission: VolumeAdmission = admissions[name] ?? VolumeAdmission()
            if let passed = admission.passed, passed.request == request, now < passed.until { continue }
            held.append(entry.slot)
            waiting.insert(name)
            guard admission.running == nil, admission.queued.isEmpty, admission.retryAt ?? now <= now else {
                continue
            }
            examine(request, admission.hasPassed ? .start : .firstStart, at: now)
        }
        for name in admissions.keys where !waiting.contains(name) { admissions[name]?.retryAt = nil }
        return held
    }

    /// Has the volumes recorded as the instance's programs have them, or set aside with a workload that is removed.
    func noteVolumes(of entry: InstanceSupervisor.Kept?, _ occasion: VolumeExamination.Occasion) {
        guard let entry, let request = examination(of: entry),
            occasion != .removal || request.mounts.contains(where: { $0.source == .image })
        else { return }
        let name: WorkloadName = request.workload
        var admission: VolumeAdmission = admissions[name] ?? VolumeAdmission()
        admission.passed = nil
        admission.queued.removeAll { $0.occasion == occasion }
        admission.queued.append((occasion, request))
        admissions[name] = admission
        examineNext(of: name)
    }

    /// Call it once the workload has no instance here.
    func noteRemoval(of name: WorkloadName) {
        guard let entry = removed.removeValue(forKey: name), own.works[name] == nil,
            placing?.works[name] == nil
        else { return }
        noteVolumes(of: entry, .removal)
    }

    func examinationEnded(_ name: WorkloadName) {
        guard let (process, occasion, request) = admissions[name]?.running else { return }
        let hasPassed: Bool = ChildProcess.wait(for: process) == 0
        let now = MonotonicTime.current()
        admissions[name]?.running = nil
        if occasion == .start || occasion == .firstStart {
            admissions[name]?.retryAt = hasPassed ? nil : now + Limits.examinationInterval
            admissions[name]?.passed = hasPassed ? (request, now + Limits.examinationInterval) : nil
            if hasPassed { admissions[name]?.hasPassed = true }
        }
        placing?.noteLineages()
        examineNext(of: name)
        if occasion == .removal, admissions[name]?.running == nil { admissions[name] = nil }
    }

    var isExamining: Bool { admissions.values.contains { $0.running != nil } }

    /// The workloads whose volumes are being recorded as their programs have left them.
    var recordedWorkloads: Set<WorkloadName> {
        Set(
            admissions.filter { $1.running?.occasion == .use || $1.queued.contains { $0.occasion == .use } }
                .keys)
    }

    private func examination(of entry: InstanceSupervisor.Kept) -> VolumeExamination? {
        guard !entry.spec.volumes.isEmpty else { return nil }
        var request = VolumeExamination(entry.spec)
        if entry.placement.scope == .host { request.home = "" }
        return request.volumes.isEmpty ? nil : request
    }

    private func examineNext(of name: WorkloadName) {
        while admissions[name]?.running == nil, let next = admissions[name]?.queued.first {
            admissions[name]?.queued.removeFirst()
            examine(next.request, next.occasion, at: MonotonicTime.current())
        }
    }

    private func examine(
        _ request: VolumeExamination, _ occasion: VolumeExamination.Occasion, at now: MonotonicTime
    ) {
        let name: WorkloadName = request.workload
        let variables: [String] =
            commandVariables + ["\(VolumeExamination.variableName)=\(request.encoded().hex)"]
        admissions[name, default: VolumeAdmission()].retryAt = now + Limits.examinationInterval
        let words: [String] = [VolumeExamination.subcommand, occasion.rawValue]
        guard let process = launch.run(mesh: words, with: variables, parentDeathSignal: SIGKILL) else {
            return
        }
        let pidfd = mesh_pidfd_open(process)
        guard pidfd >= 0 else { return ChildProcess.killAndReap(process) }
        admissions[name]?.retryAt = nil
        admissions[name]?.running = (process, occasion, request)
        watch(pidfd, as: .examination(name, pidfd: pidfd))
    }
}

extension Placing {
    /// Reads this host's lineage records into its status. A home that waits for its data lets its lease go.
    func noteLineages() {
        let lineages: [String: LineageRecord] = VolumeUses.lineages(paths)
        guard lineages != facts.details.lineages else { return }
        facts.details.lineages = lineages
        isOutdated = true
        let held = Set(lineages.filter { $0.value.hold != nil }.keys)
        if held != leases.heldVolumes { (leases.heldVolumes, leases.isOutdated) = (held, true) }
    }

    /// Why this host can't run a spec because of its mounts.
    func obstacle(ofMounts spec: WorkloadSpec) -> String? {
        for mount in spec.mounts {
            guard let origin = mount.origin else { continue }
            if mount.isFixed, origin.host != host { return "\(mount.wording) stays on \(origin.host)" }
            let volume: String = spec.title(ofVolume: mount.volume)
            if mount.role == .data, origin.host == host, !origin.isOptional, spec.placement.home == host,
                facts.details.lineages?[volume] == nil,
                access("\(paths.volumesDirectory)/\(volume)", F_OK) != 0,
                access(origin.path, F_OK) != 0, spec.placement.data.epoch == 0
            {
                return "\(origin.path) isn't there"
            }
        }
        // An earlier release drops the roles from an order that it signs, and the config's paths may lack the data by now.
        guard spec.mounts.isEmpty, !spec.volumes.isEmpty, let named = spec.typed?.namedVolumes(),
            spec.volumes.contains(where: {
                !named.contains($0) && facts.details.lineages?[$0]?.location.isEmpty != false
            })
        else { return nil }
        return "a host of an earlier release has signed its order without its mounts; apply it again"
    }
}

extension Limits {
    /// How often a volume that waits is examined, so that a late mount heals it.
    static let examinationInterval = MonotonicTime.Duration.seconds(2)
}
