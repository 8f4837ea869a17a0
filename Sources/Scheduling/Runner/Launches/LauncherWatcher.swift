// Watches for launchers to exit. A launcher may outlive its program in order to deliver the program's last network traffic. This
// is called draining.
//
// A draining launcher sends a `ProgramExitNotice`. The runner then treats the instance as exited, so that the instance's
// replacement starts immediately. If the whole workload is being stopped, the instance instead stays in the phase `ending`, so
// that `mesh stop` and the gateway's ports wait for the draining to finish.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

final class LauncherWatcher {
    private let files: ManagedInstanceFiles
    private let poller: EventPoller
    private var exitNotices: [pid_t: (fifo: Int32, token: UInt64)] = [:]
    private(set) var draining: [pid_t: DrainingLauncherState] = [:]
    /// For each workload whose launcher may have been killed, the time until which the orphaned sidecar may still be closing
    /// connections and holding the workload's name.
    private var orphanedUntil: [WorkloadName: MonotonicTime] = [:]
    /// When the instance directories of killed launchers are removed.
    private var cleanupAt: MonotonicTime?

    private static let orphanDuration: MonotonicTime.Duration = .seconds(10)
    /// The cleanup is repeated for `orphanDuration`, because a killed launcher's children share its lock until they exit.
    private static let cleanupInterval: MonotonicTime.Duration = .seconds(1)

    init(files: ManagedInstanceFiles, poller: EventPoller) {
        self.files = files
        self.poller = poller
    }

    var nextDeadline: MonotonicTime? { .earlier(draining.values.compactMap(\.nextDeadline).min(), cleanupAt) }

    /// Creates a new FIFO for the exit notice, because the instance's previous launcher may still have the old one open.
    ///
    /// - Returns: the environment variable for the launcher. Empty if the FIFO can't be created; the successor then waits for the
    ///   launcher's exit.
    func createExitNoticeFIFO(for slot: Slot) -> [String] {
        let path: String = files.forInstance(slot.number).exitNotificationFIFOPath(slot.workload)
        unlink(path)
        return mkfifo(path, 0o600) == 0 ? ["\(ProgramExitNotice.variableName)=\(path)"] : []
    }

    func watchLauncher(_ slot: Slot, process: pid_t, pidfd: Int32) {
        poller.watch(pidfd, as: .launch(slot, process: process, pidfd: pidfd))
        let path: String = files.forInstance(slot.number).exitNotificationFIFOPath(slot.workload)
        let fifo: Int32 = open(path, O_RDWR | O_NONBLOCK | O_CLOEXEC | O_NOFOLLOW)
        if fifo >= 0 { exitNotices[process] = (fifo, poller.watch(fifo, as: .exitNotice(process: process))) }
    }

    func noteKilledLauncher(of name: WorkloadName, at now: MonotonicTime) {
        orphanedUntil = orphanedUntil.filter { now < $0.value }
        orphanedUntil[name] = now + LauncherWatcher.orphanDuration
        cleanupAt = now + LauncherWatcher.cleanupInterval
    }

    /// Removes the instance directories of killed launchers. The sidecar or the node usually does so, but neither does if the
    /// launcher was killed during its startup.
    func removeAbandonedDirectoriesIfDue(at now: MonotonicTime, isExiting: Bool = false) {
        guard let due = cleanupAt, due <= now || isExiting else { return }
        cleanupAt = orphanedUntil.values.contains { now < $0 } ? now + LauncherWatcher.cleanupInterval : nil
        removeAbandonedDirectories(in: files.paths.instancesDirectory, lockName: "launch")
    }

    func mayOrphanedSidecarStillRun(of name: WorkloadName, at now: MonotonicTime) -> Bool {
        orphanedUntil[name].map { now < $0 } ?? false
    }

    func closeExitNoticeFIFO(of process: pid_t) {
        guard let (fifo, token) = exitNotices.removeValue(forKey: process) else { return }
        poller.unwatch(fifo, token)
        close(fifo)
    }

    /// Limits how long launchers may keep delivering the last traffic of their exited programs. A launcher's stop timeout starts
    /// when its workload is stopped or changed, or on shutdown. A launcher whose timeout has expired gets a signal.
    func enforceDrainTimeouts(_ supervisor: InstanceSupervisor, isShuttingDown: Bool, at now: MonotonicTime) {
        for (process, launch) in draining {
            let isCurrent: Bool = supervisor.instances(of: launch.workload).contains {
                $0.isWanted && $0.placement.version == launch.version
            }
            if !isCurrent || isShuttingDown { draining[process]?.startStopTimeout(at: now) }
            guard let signal = draining[process]?.takeSignalToSendIfDue(at: now) else { continue }
            kill(process, signal == .giveUp ? SIGTERM : SIGKILL)
        }
    }

    /// Reads a launcher's message that its program has exited. Returns the instance that now counts as exited, if any.
    func readExitNotice(of process: pid_t, _ supervisor: InstanceSupervisor, staysUp: (WorkloadName) -> Bool)
        -> Slot?
    {
        guard let fifo = exitNotices[process]?.fifo else { return nil }
        var bytes = [UInt8](repeating: 0, count: ProgramExitNotice.bytesMaximum)
        let count: Int = read(fifo, &bytes, bytes.count)
        closeExitNoticeFIFO(of: process)
        guard count > 0, let notice = try? ProgramExitNotice(canonical: Array(bytes[..<count])) else {
            return nil
        }
        for (token, source) in poller.sources {
            guard case .launch(let slot, process, let pidfd) = source, let entry = supervisor.kept[slot]
            else {
                continue
            }
            var launch = DrainingLauncherState(
                of: slot.workload, version: entry.placement.version, waitStatus: notice.waitStatus,
                stopTimeout: entry.spec.stopTimeout)
            if case .ending(_, _, let killAt?) = entry.phase { launch.setDeadline(to: killAt) }
            draining[process] = launch
            guard !entry.phase.isEnding || staysUp(slot.workload) else { return nil }
            poller.replaceSource(of: token, with: .drainingLaunch(process: process, pidfd: pidfd))
            return slot
        }
        return nil
    }

    /// Stops tracking a launcher that has exited. Returns whether the launcher had been delivering its exited program's last traffic.
    @discardableResult
    func stopTrackingDrainingLauncher(_ process: pid_t) -> Bool {
        draining.removeValue(forKey: process) != nil
    }

    func reassignLauncherWatches(from slot: Slot, to other: Slot) {
        for case (let token, .launch(slot, let process, let pidfd)) in poller.sources {
            poller.replaceSource(of: token, with: .launch(other, process: process, pidfd: pidfd))
        }
    }
}
