// Finds data protection settings (`copies`, `backup`, `takeover`) that have no effect. `mesh plan` and `mesh apply` warn about
// each such setting. The workload's deployment order stores the warnings, so that `mesh check` fails until the file is fixed.

import AgentLogic
import Applications
import HostClient
import HostSupport
import Identity
import Orders
import Volumes
import Workloads

package enum DataProtectionChecks {
    /// The maximum number of ignored settings stored for one workload.
    package static let maximum = 16

    /// Returns, per workload, errors for the `copies`, `backup` and `takeover` settings that conflict or don't cover all of the
    /// workload's data.
    ///
    /// - Parameter isInDomain: whether this host is in a domain. A service that is set to run on every host is backed up only if
    ///   this host is standalone.
    package static func ineffectiveSettings(
        in workloads: [WorkloadToApply], isInDomain: Bool, paths: MeshPaths
    )
        -> [WorkloadName: [ConfigurationError]]
    {
        var gaps: [WorkloadName: [ConfigurationError]] = [:]
        for workload in workloads {
            gaps[workload.spec.workload] = self.ineffectiveSettings(
                of: workload, isInDomain: isInDomain, paths: paths)
        }
        let members = workloads.map { workload in
            var spec = workload.spec
            // Collect the volumes by which services are grouped: services that share a volume belong together. Outside a domain,
            // this includes the volumes that mesh generates for secret and config files.
            spec.volumes = isInDomain ? workload.dataVolumes : workload.volumes
            spec.placement.home = ""
            return VolumeGroup.Member(spec: spec, isStopped: false, turn: 0)
        }.filter { !$0.spec.volumes.isEmpty }
        guard members.count(where: { $0.spec.placement.data.backup != nil }) > 1 else { return gaps }
        for group in VolumeGroup.volumeSharingSubgroups(of: members) {
            let passwords = Set(group.backups.map(\.password)).subtracting([""])
            guard Set(group.backups.map(\.repository)).count > 1 || passwords.count > 1 else { continue }
            let names = group.members.filter { $0.spec.placement.data.backup != nil }.map(\.spec.workload)
                .sorted()
            gaps[names[0], default: []].append(
                ConfigurationError(
                    "\(names.map(\.description).joined(separator: " and ")) "
                        + "share volumes or secrets, so they are backed up together,"
                        + " but specify different destinations or passwords",
                    fix: "write the same to: and password: for all"))
        }
        return gaps
    }

    private static func ineffectiveSettings(of workload: WorkloadToApply, isInDomain: Bool, paths: MeshPaths)
        -> [ConfigurationError]
    {
        let name = workload.spec.workload
        let data = workload.spec.placement.data
        let keys = [
            ("copies", data.copies > 1), ("backup", data.backup != nil), ("takeover", data.takesOver),
            ("sync", data.sync.isEnabled),
        ]
        .filter(\.1).map(\.0)
        guard !keys.isEmpty else { return [] }
        let subject =
            "\(name): \(keys.joined(separator: " and ")) \(keys.count == 1 ? "has" : "have") no effect"
        if isInDomain, workload.spec.placement.count == .eachHost {
            return [
                ConfigurationError(
                    "\(subject) on a service that runs on each host",
                    fix: "keep the data in a service that runs once")
            ]
        }
        if data.takesOver, let mount = workload.spec.mounts.first(where: { $0.role == .local }) {
            return [
                ConfigurationError(
                    "\(name): takeover has no effect with \(mount.displayName), which never leaves its host",
                    fix: "write copies: 2 instead of takeover")
            ]
        }
        let mounts = UnreplicatedWritableMount.findAll(
            in: workload.configuration, spec: workload.spec, paths: paths)
        guard mounts.isEmpty, workload.dataVolumes.isEmpty else {
            return mounts.map { ConfigurationError("\(subject) on \($0.displayText)", fix: $0.advice) }
        }
        return [
            ConfigurationError(
                "\(subject) without a mount that holds data", fix: "mount a volume, or remove the setting")
        ]
    }

    /// Returns the findings for `mesh check`. Recomputes the warnings with `ineffectiveSettings`, because earlier releases don't
    /// store the warnings with a deployment.
    package static func findingsForMeshCheck(_ paths: MeshPaths) -> [CheckFinding] {
        guard let runner = try? RunnerClient(paths) else { return [] }
        var found: [ConfigurationError: String] = [:]
        for hosts in [DomainHosts(own: runner), DomainHosts.connectIfDomainStateReceived(paths)].compactMap({
            $0
        }) {
            let works = (try? hosts.placedWorkloads().works) ?? []
            let workloads = works.compactMap { work -> WorkloadToApply? in
                guard let spec = (try? hosts.deploymentOrder(of: work.workload))?.spec,
                    let typed = spec.decodedConfiguration
                else {
                    return nil
                }
                return WorkloadToApply(
                    spec: spec, configuration: typed, generatedVolumes: spec.generatedVolumes)
            }
            let gaps = ineffectiveSettings(in: workloads, isInDomain: hosts.scope == .domain, paths: paths)
            for spec in workloads.map(\.spec) {
                for setting in spec.ignoredSettings + (gaps[spec.workload] ?? []) {
                    found[setting] = spec.source
                }
            }
        }
        return found.map { .error("settings", "\($1): \($0.what)", fix: $0.fix) }.sorted { $0.text < $1.text }
    }
}
