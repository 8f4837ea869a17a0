// The differences between two specs (deployed settings) of a workload, each named as users know it. The parsed configs are
// compared, never their texts.

import Identity
import Workloads

package struct WorkloadSpecDiff: Hashable, Sendable {
    /// The names of the changes that need a restart of the program.
    package private(set) var fixed: [String]
    /// The names of the changed config keys, and of the other changes that don't need a restart.
    package private(set) var names: [String]
    /// Whether the running sidecar has to apply a change.
    package let isLive: Bool

    /// Compares two specs.
    ///
    /// - Parameter hasStaleFiles: whether a secret or config file on disk differs from the new spec. An old spec from an earlier
    ///   release may have no hash of these files, and this flag is then the only sign that they have changed.
    package init(
        from old: WorkloadSpec, _ oldConfiguration: WorkloadConfiguration, to spec: WorkloadSpec,
        _ configuration: WorkloadConfiguration, hasStaleFiles: Bool = false
    ) {
        var (before, after) = (oldConfiguration, configuration)
        (before.placement, after.placement) = (old.placement, spec.placement)
        let keys = ConfigurationKey.all.filter { $0.differs(before, after) }
        isLive = keys.contains { $0.change == .live }
        fixed = keys.filter(\.requiresRestart).map(\.name)
        // Require a restart if the workload's DNS aliases (`names`) have changed, ignoring those for other projects' services.
        // Hosts of earlier releases read the aliases only at startup.
        if old.aliasesExcludingOtherProjects(in: before) != spec.aliasesExcludingOtherProjects(in: after) {
            fixed.append("names")
        }
        // A sidecar from before an upgrade would reject a config that names a pool, and go on with its former rules.
        if before.namedPools.isEmpty, !after.namedPools.isEmpty {
            fixed.append("its first name in another pool")
        }
        if before.httpProgramPorts != after.httpProgramPorts { fixed.append("its http ports") }
        if old.directory != spec.directory, after.dependsOnWorkingDirectory { fixed.append("its directory") }
        // Compare the standard input setting only if the old spec has a `composeOrigin`. Specs from earlier releases have none.
        // Their services aren't restarted for this setting, and get it at their next start.
        if old.composeOrigin != nil, old.openInput != spec.openInput { fixed.append("its input") }
        if old.userEnvironment != spec.userEnvironment { fixed.append("its variables") }
        if old.filesGeneration != spec.filesGeneration { fixed.append("a new container") }
        if spec.images.differs(from: old.images) { fixed.append("its image") }
        if old.preparation != spec.preparation { fixed.append("its pre-start steps") }
        if spec.hasDifferentFiles(than: old) || old.filesHashVariable == nil && hasStaleFiles {
            fixed.append("its files")
        }
        if spec.hasDifferentDirectories(than: old) { fixed.append("its project files") }
        if old.runsAsProcessOne != spec.runsAsProcessOne, before.images.isEmpty == after.images.isEmpty {
            fixed.append("init")
        }
        if spec.hasDifferentInstanceAddresses(from: old) { fixed.append("its instances' addresses") }
        if old.schedule.isSet != spec.schedule.isSet { fixed.append("schedule") }
        if old.placement.data.sync.isEnabled != spec.placement.data.sync.isEnabled { fixed.append("sync") }
        names = keys.map(\.name)
        if old.published != spec.published, !names.contains("publish") { names.append("publish") }
        if old.networks.filter(\.isNamed) != spec.networks.filter(\.isNamed) { names.append("networks") }
        if old.mounts.map(\.role) != spec.mounts.map(\.role), names.isEmpty {
            names.append("the roles of its mounts")
        }
        if old.labels != spec.labels { names.append("labels") }
        if old.ignoredSettings != spec.ignoredSettings { names.append("its warnings") }
        if old.job != spec.job, old.job.hasLimits || spec.job.hasLimits {
            names.append("its retries and deadlines")
        }
        if old.stopTimeout != spec.stopTimeout { names.append("its stop timeout") }
        if old.health != spec.health, !names.contains("health") { names.append("health") }
    }
}

extension WorkloadSpec {
    /// The environment variable that holds a hash of the workload's secrets and configs. Programs that run from images don't see it.
    package static let filesMarkName = "MESH_FILES_APPLIED"

    fileprivate var filesHashVariable: String? {
        environment.first { $0.hasPrefix(WorkloadSpec.filesMarkName + "=") }
    }

    fileprivate var openInput: String? {
        environment.first { $0.hasPrefix(PersistentStandardInput.variableName + "=") }
    }

    /// The environment variables that the workload's source file sets, without those that mesh adds.
    fileprivate var userEnvironment: [String] {
        environmentWithoutDigests.filter {
            !$0.hasPrefix(WorkloadSpec.filesMarkName + "=")
                && !$0.hasPrefix(MeshPaths.filesGenerationName + "=")
                && !$0.hasPrefix(PersistentStandardInput.variableName + "=")
        }
    }

    /// Returns the workload's DNS aliases. If the workload is in any networks, omits the aliases that point to other projects'
    /// services.
    fileprivate func aliasesExcludingOtherProjects(in configuration: WorkloadConfiguration) -> [NameAlias] {
        configuration.names.filter { name in
            guard !networks.isEmpty, case .workload(let target) = name.target else { return true }
            return target.isForeign || target.nameInPool.namespace == workload.namespace
        }
    }

    /// A spec can carry archives of the project directories that it mounts. Returns whether any archive differs from the one in
    /// `former`. A directory without an archive in `former` doesn't count.
    fileprivate func hasDifferentDirectories(than former: WorkloadSpec) -> Bool {
        mounts.contains { mount in
            guard let files = mount.files, let before = former.mount(withSameTargetAs: mount)?.files else {
                return false
            }
            return files.digest != before.digest
        }
    }

    fileprivate func hasDifferentFiles(than former: WorkloadSpec) -> Bool {
        if let mark = former.filesHashVariable, mark != filesHashVariable { return true }
        // There is nothing to compare if an earlier release wrote `former` on a host outside a domain. Such specs have no secret
        // or config files.
        if former.filesHashVariable == nil, filesHashVariable != nil, former.files.isEmpty { return false }
        return Set(former.files) != Set(files)
    }
}
