// `update:`: at its times one host runs `mesh image update`, which fetches the images and signs the orders. Every host follows the
// times, so that the next one steps in where that host is gone.

import CLinuxShims
import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

struct ImageUpdates {
    var timetable = Timetable()
    /// Workloads whose time came while another update ran.
    fileprivate var due: Set<WorkloadName> = []
    fileprivate var running: (process: pid_t, names: [WorkloadName])?
}

extension Placing {
    /// Up to when the times were followed, in milliseconds since 1970.
    fileprivate var updateTimeFile: String { "\(paths.state)/updates-\(scope.rawValue)" }

    /// - Parameter order: nil where the workload is stopped or removed.
    func scheduleUpdates(of name: WorkloadName, by order: PlacementOrder?) {
        let schedule = order?.spec.map { $0.zoned($0.placement.update) } ?? Schedule()
        let last =
            schedule.isSet
            ? order.map { max($0.issuedAt, TimeFile.time(in: updateTimeFile) ?? $0.issuedAt) } : nil
        updates.timetable.take(schedule, of: name, last: last, at: WallTime.current(), TimeZones.offset)
        // A registry that doesn't answer would keep the update, and so the runner, for minutes after its workloads are gone.
        guard order == nil, let (process, names) = updates.running else { return }
        updates.running?.names.removeAll { $0 == name }
        if names == [name] { kill(-process, SIGKILL) }
    }
}

extension Runner {
    func startUpdates(_ placing: Placing, at now: MonotonicTime) {
        guard placing.isHeard(at: now) else { return }
        let names = placing.updates.timetable.due(at: WallTime.current(), TimeZones.offset)
        if !names.isEmpty { TimeFile.note(WallTime.current(), in: placing.updateTimeFile) }
        for name in names {
            let origin = placing.order(of: name)?.origin?.host
            if placing.scope == .host || placing.placer.updater(of: name, preferring: origin) == placing.host
            {
                placing.updates.due.insert(name)
            } else {
                note(nil, updating: name, placing)
            }
        }
        guard placing.updates.running == nil, !placing.updates.due.isEmpty else { return }
        let due = placing.updates.due.sorted().filter { placing.works[$0]?.placement.update.isSet == true }
        placing.updates.due = []
        guard let first = due.first.flatMap({ placing.order(of: $0)?.spec }) else { return }
        let places = ["--runtime-dir", files.paths.runtime, "--state-dir", files.paths.state]
        let words = ["image", "update", "--once"] + places + due.map(\.description)
        guard let process = launch.runGroup(mesh: words, with: first.inheritedEnvironment) else { return }
        placing.updates.running = (process, due)
        let pidfd = mesh_pidfd_open(process)
        watch(pidfd, as: .update(placing, pidfd: pidfd))
    }

    func updateEnded(_ placing: Placing) {
        guard let (process, names) = placing.updates.running else { return }
        ChildProcess.wait(for: process)
        placing.updates.running = nil
        for name in names {
            let failure = FileBytes.read(
                files.paths.updateFailureFile(name), limit: 4_096, followsLink: false)
            note(
                failure.map { String(String(decoding: $0, as: UTF8.self).prefix(300)) }, updating: name,
                placing)
        }
    }

    /// For `mesh ps` on every host.
    private func note(_ failure: String?, updating name: WorkloadName, _ placing: Placing) {
        placing.facts.setbacks.removeAll { $0.workload == name && !$0.hasReplaced }
        if let failure, let version = placing.works[name]?.version {
            placing.facts.setbacks.append(Setback(name, version: version, .notUpdated(failure)))
        }
        placing.isOutdated = true
    }
}
