// Pulls a new version's images while the previous version keeps serving. The host where `mesh apply` ran normally has them already.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class ImagePrefetcher {
    private struct ImageFetch {
        /// The running `mesh image pull`; nil between two attempts.
        var process: pid_t?
        var failures = 0
        var due = MonotonicTime(nanoseconds: 0)
    }

    private let launch: LauncherSpawner
    private let poller: EventPoller
    private var fetches: [WorkloadName: ImageFetch] = [:]

    init(launch: LauncherSpawner, poller: EventPoller) {
        self.launch = launch
        self.poller = poller
    }

    /// Updates the set of workloads whose new version still lacks images on this host.
    ///
    /// - Parameter changed: the workloads with new deployment orders.
    func updateMissingImages(
        of changed: Set<WorkloadName>, _ supervisor: InstanceSupervisor, _ placing: PlacementContext
    ) {
        for name in changed.union(placing.facts.unprepared) {
            let spec = placing.currentDeploymentOrder(of: name)?.spec
            if spec == nil, let process = fetches[name]?.process { kill(-process, SIGKILL) }
            let isReplacing = supervisor.instances(of: name).contains { entry in
                entry.isRunning && entry.placement.scope == .domain
                    && entry.spec.launchVersion != spec?.launchVersion
            }
            let isMissing =
                isReplacing
                && spec.map { $0.platformMismatchReason == nil && !missingImages(of: $0).isEmpty } == true
            guard isMissing != placing.facts.unprepared.contains(name) else { continue }
            if isMissing {
                placing.facts.unprepared.insert(name)
            } else {
                placing.facts.unprepared.remove(name)
            }
            if !isMissing, let spec { placing.facts.obstacles[name] = placing.ineligibilityReason(for: spec) }
            placing.isOutdated = true
        }
        fetches = fetches.filter { $0.value.process != nil || placing.facts.unprepared.contains($0.key) }
    }

    func startDueImagePulls(placement placing: PlacementContext, at now: MonotonicTime) {
        for name in placing.facts.unprepared {
            var fetch = fetches[name] ?? ImageFetch()
            if fetch.failures >= Limits.failuresBeforeMove {
                placing.markIneligible(
                    name, because: "cannot pull the image; see \(launch.files.paths.runnerLog) there")
            }
            // Don't pull the image if the instance is moving to another host, because the new host pulls it.
            let isLeaving = placing.placer.hostStatus.assignments[Slot(name)]?.standing == .leaving
            guard fetch.process == nil, fetch.due <= now,
                let spec = placing.currentDeploymentOrder(of: name)?.spec
            else {
                continue
            }
            let words = ["image", "pull"] + missingImages(of: spec)
            if !isLeaving,
                let process = launch.startMeshCommandInNewGroup(
                    words, with: spec.inheritedEnvironment + spec.orderedImagesVariable)
            {
                fetch.process = process
                let pidfd = mesh_pidfd_open(process)
                poller.watch(pidfd, as: .fetch(name, pidfd: pidfd))
            }
            fetches[name] = fetch
        }
    }

    /// Reaps the `mesh image pull` process, and schedules a retry. `updateMissingImages` cancels the retry if the images have arrived.
    func handlePullExit(for name: WorkloadName) {
        guard var fetch = fetches[name], let process = fetch.process else { return }
        ChildProcess.wait(for: process)
        (fetch.process, fetch.failures) = (nil, fetch.failures + 1)
        fetch.due =
            MonotonicTime.current()
            + WorkloadSpec.RestartPolicy.restartDelay(afterFailures: UInt64(fetch.failures) + 3)
        fetches[name] = fetch
    }

    private func missingImages(of spec: WorkloadSpec) -> [String] {
        spec.imageNames.filter { spec.storedImage($0, launch.files.paths) == nil }.map(\.shortName)
    }
}

extension WorkloadSpec {
    /// Returns the stored image with the digest that the spec names or, if it names none, with this name. Returns nil if this
    /// host lacks the image.
    func storedImage(_ name: ContainerImageName, _ paths: MeshPaths) -> StoredImage? {
        func readImageMetadata(_ path: String) -> StoredImage? {
            FileBytes.read(path, limit: Limits.runnerFrameBytesMaximum, followsLink: false).flatMap {
                try? StoredImage(canonical: $0)
            }
        }
        let named: StoredImage? = readImageMetadata(paths.imageMetadataFile(name))
        guard let digest = images[name], named?.digest != digest else { return named }
        return readImageMetadata(paths.imageMetadataFile(name, pinned: digest))
    }

    /// The reason why this host's CPU architecture can't run one of the spec's images, or nil if it can run all.
    var platformMismatchReason: String? {
        let own: String = ImageArchitecture.own
        for (name, origin) in imageOrigins.sorted(by: { $0.key < $1.key })
        where !origin.hasVariant(forArchitecture: own) && !ImageArchitecture.canRun(origin.architecture) {
            let others: [String] = origin.platforms.isEmpty ? [origin.architecture] : origin.platforms
            let title: String = (try? ContainerImageName(parsing: name))?.shortName ?? name
            return "the host is \(own), but \(title) is built for \(others.joined(separator: ", "))"
        }
        return nil
    }

    /// Returns whether the workload writes to storage that stays on this host: a named volume, a host directory, or a volume that
    /// its image declares.
    func writesToHostStorage(paths: MeshPaths) -> Bool {
        (decodedConfiguration?.images ?? []).contains { settings in
            let writes = settings.volumes.contains { volume in
                if case .memory = volume.source { false } else { !volume.isReadOnly }
            }
            let declared = (try? ContainerImageName(parsing: settings.name)).flatMap {
                storedImage($0, paths)
            }?
            .volumes
            return writes
                || (declared ?? []).contains { text in
                    !settings.volumes.contains {
                        $0.target == (try? ConfigurationGrammar.parseMountTarget(text))
                    }
                }
        }
    }

    fileprivate var orderedImagesVariable: [String] {
        environment.filter { $0.hasPrefix(MeshPaths.orderedImageName + "=") }
    }
}
