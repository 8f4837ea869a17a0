// A host that is shut down in the ordinary way hands its work over first, as after `mesh hosts drain`. It takes work again once it is
// back. Workloads that only this host can run end with it, and their copies are then renewed a last time. A single instance
// whose own files look like data isn't handed over, and starts here again after the reboot.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

/// The steps of a shutdown before and after the hand-over.
enum ShutdownStep: Equatable {
    /// `mesh` checks whether the containers that could be handed over hold data outside their mounts.
    case marking(process: pid_t, until: MonotonicTime)
    /// The domain's store keeps running, since the last copies need it.
    case endingPrograms
    case copying(process: pid_t, until: MonotonicTime)
    case done
}

extension Runner {
    func beginHandOver(at now: MonotonicTime) {
        handsOverUntil = now + Limits.handOverDuration
        let names: [String] = movableContainers.map(\.description)
        guard !names.isEmpty,
            let process = launch.runGroup(
                mesh: [MeshPaths.ownFilesSubcommand] + names, with: commandVariables)
        else {
            placing?.isShuttingDown = true
            return
        }
        closing = .marking(process: process, until: now + Limits.markingDuration)
    }

    /// The single instances of images that any host may run.
    private var movableContainers: [WorkloadName] {
        supervisor.kept.values.filter { entry in
            let placement: PlacementSettings = entry.spec.placement
            return entry.placement.scope == .domain && entry.isRunning && placement.home.isEmpty
                && placement.count == .number(1) && placement.range == nil && !entry.spec.imageNames.isEmpty
        }.map(\.slot.workload)
    }

    var commandVariables: [String] {
        [
            "MESH_RUNTIME_DIR=\(files.paths.runtime)", "MESH_STATE_DIR=\(files.paths.state)",
            "PATH=/usr/local/bin:/usr/bin:/bin",
        ]
    }

    /// Called several times a second during a shutdown.
    func advanceShutdown(at now: MonotonicTime) {
        guard let handsOverUntil else { return }
        switch closing {
        case .marking(let process, let until)?:
            let hasEnded: Bool = ChildProcess.reapIfEnded(process) != nil
            guard hasEnded || until <= now else { return }
            if !hasEnded { kill(-process, SIGKILL) }
            let marked: [WorkloadName] = movableContainers.filter {
                access(files.paths.ownFilesMark(of: $0), F_OK) == 0
            }
            for name in marked { log("\(name) waits for this host's return, since its own files hold data") }
            placing?.facts.details.returning = Set(marked)
            placing?.isShuttingDown = true
            closing = nil
        case nil:
            guard announceShutdown(at: now), isHandedOver(at: now) else { return }
            guard hasCopiedVolumes else { return finishShutdown(at: now) }
            closing = .endingPrograms
            carryOut(supervisor.close(sparing: .domainStore, at: now))
        case .endingPrograms?:
            guard !supervisor.kept.values.contains(where: { $0.phase.isEnding && !$0.spec.volumes.isEmpty })
            else { return }
            guard
                let process = launch.runGroup(
                    mesh: [VolumeRecord.lastCopiesSubcommand], with: commandVariables)
            else { return finishShutdown(at: now) }
            let until: MonotonicTime = min(
                now + Limits.lastCopiesDuration, handsOverUntil + Limits.closingDuration)
            closing = .copying(process: process, until: until)
        case .copying(let process, let until)?:
            let status: Int32? = ChildProcess.reapIfEnded(process)
            guard status != nil || until <= now else { return }
            if status == nil { kill(-process, SIGKILL) }
            log(status == 0 ? "the copies are up to date" : "not all copies have got the last writes")
            finishShutdown(at: now)
        case .done?: return
        }
    }

    private func finishShutdown(at now: MonotonicTime) {
        closing = .done
        carryOut(supervisor.close(at: now))
    }

    private var hasCopiedVolumes: Bool {
        guard let placing else { return false }
        return placing.works.values.contains {
            $0.home == placing.host && ($0.placement.data.copies > 1 || $0.placement.data.takesOver)
        }
    }

    /// Returns whether the wait for the other hosts to learn of the shutdown is over.
    private func announceShutdown(at now: MonotonicTime) -> Bool {
        let hasMovableWork: Bool = supervisor.kept.values.contains {
            $0.placement.scope == .domain && $0.isRunning && $0.spec.placement.home.isEmpty
        }
        guard let placing, hasMovableWork else { return true }
        let placer: HostPlacer = placing.placer
        let isLoaded: Bool = placing.isHeard(at: now)
        var current: ShutdownAnnouncement = announcement ?? ShutdownAnnouncement(at: now)
        defer { announcement = current }
        return current.advance(
            isWritten: isLoaded && placer.hostStatus.duty == .drained && !placing.isStatusUnshown,
            isAlone: isLoaded && placer.hasCaughtUp(at: now)
                && !placer.others.contains { placer.isAlive($0.host, at: now) },
            lastHeartbeat: placing.store?.otherHostHeardAt, at: now)
    }

    /// Whether no other host will take anything more.
    private func isHandedOver(at now: MonotonicTime) -> Bool {
        guard let placing, placing.isHeard(at: now), let until = handsOverUntil, now < until else {
            return true
        }
        let placer = placing.placer
        return !placer.hostStatus.assignments.contains { slot, claim in
            !claim.isOver && !placing.facts.details.returning.contains(slot.workload)
                && placing.works[slot.workload]?.home.isEmpty == true
                && placer.answers(to: slot.workload).contains { $0.host != placing.host && $0.isWilling }
        }
    }
}

extension Limits {
    /// With the time that programs have to end, this is within the stop timeout of the runner's unit.
    static let handOverDuration = MonotonicTime.Duration.seconds(45)
    static let markingDuration: MonotonicTime.Duration = .seconds(10)
    static let lastCopiesDuration: MonotonicTime.Duration = .seconds(45)
    /// Counts from the latest end of the hand-over, and ends ten seconds before that stop timeout.
    static let closingDuration: MonotonicTime.Duration = .seconds(65)
}
