// The secrets that a removed host may have read.

import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import Sites
import SystemIO
import Workloads

package enum RemovedHostSecretsReport {
    /// Returns a message that lists the names (never the values) of the secrets that `host` may have read, or an empty string if
    /// there is nothing to report. Call this while the node still knows the host.
    package static func exposureWarning(for host: KnownHost, in paths: MeshPaths) -> String {
        // If the host has a key for signing deployments, assume that it could read the secrets of all workloads. Such a key may
        // cover more workloads than the host is allowed to run.
        let names: [IdentityPattern] =
            host.keyIDs.isEmpty ? KnownHosts.savedHostsOrEmpty(paths)[host.name]?.names ?? [] : []
        let earlier = HostsWithoutOrderEncryption(
            (try? DomainHosts.connectIfRunning(paths)?.allHosts()) ?? [], paths)
        var hasOthers = false
        let lines: [String] = FileBytes.entryNames(inDirectory: paths.deploymentOrdersDirectory(.domain))
            .sorted()
            .compactMap { key in
                guard key.hasPrefix(PlacementOrder.keyPrefix),
                    let spec = DeploymentOrderDiskReader.readDeploymentOrder(
                        forKey: key, scope: .domain, in: paths)?.spec,
                    !IdentityPattern.meshOwn.matches(spec.workload)
                else { return nil }
                let found = secretLocations(in: spec)
                // A spec whose config doesn't end with a salt line dates from before deployments were encrypted, so any host
                // could read it.
                guard
                    names.isEmpty || names.contains(where: { $0.matches(spec.workload) })
                        || spec.saltLine.isEmpty
                        || earlier.mustWriteOrdersUnencrypted(of: spec.workload)
                else {
                    hasOthers = hasOthers || !found.isEmpty
                    return nil
                }
                return found.isEmpty
                    ? nil : Table.sanitized("  \(spec.workload): \(found.joined(separator: ", "))") + "\n"
            }
        let others =
            hasOthers
            ? "mesh: deployment orders of workloads that \(host.name) may not run are encrypted; "
                + "it could read them only if it shared the domain with a 0.1.0 host\n"
            : ""
        let shared: [String] = describeExposedDomainSecrets(hostMayRun: names, paths).map {
            Table.sanitized("  \($0)") + "\n"
        }
        return
            (lines.isEmpty
            ? ""
            : "mesh: \(host.name) could read these and all commands; change any secrets, then reapply:\n"
                + lines.joined())
            + (shared.isEmpty ? "" : "mesh: \(host.name) may have these secrets too:\n" + shared.joined())
            + others
    }

    /// Returns the domain's secrets that aren't part of a workload's settings, each with instructions for replacing it.
    ///
    /// - Parameter names: the workloads that the host may run, or empty for all.
    private static func describeExposedDomainSecrets(hostMayRun names: [IdentityPattern], _ paths: MeshPaths)
        -> [String]
    {
        let mayRun = { (name: WorkloadName) in names.isEmpty || names.contains { $0.matches(name) } }
        let backedUp: [String] = DeploymentOrderDiskReader.specs(in: paths).filter {
            mayRun($0.key) && $0.value.placement.data.backup?.keyID.isEmpty == false
        }.keys.sorted().map(\.description)
        var found: [String] = []
        if !backedUp.isEmpty {
            found.append(
                "the generated backup key of \(backedUp.joined(separator: ", ")): set password: "
                    + "and a new to:, and apply again"
            )
        }
        guard names.isEmpty || names.contains(.everything) else { return found }
        if (try? SiteCredentialStore(paths))?[.authority] != nil {
            found.append(
                "the key of the sites' private certificate authority, "
                    + "which its clients trust for every name: mesh site authority --replace"
            )
        }
        let receivers: [String] = ((try? StoredAlerts(paths))?.settings.receivers ?? []).map(\.label)
        if !receivers.isEmpty {
            found.append(
                "the alert URLs and tokens (\(receivers.joined(separator: ", "))): "
                    + "change them at the provider, and apply again"
            )
        }
        return found
    }

    private static func secretLocations(in spec: WorkloadSpec) -> [String] {
        let typed = spec.decodedConfiguration
        let programs = spec.decodedConfiguration?.programs ?? []
        let images: [ImageSettings] = (typed.map { [$0.image] } ?? []) + programs.map(\.image)
        let set: [String] = spec.environment + images.flatMap(\.environment) + programs.flatMap(\.environment)
        let variables: [String] = set.map { String($0.prefix { $0 != "=" }) }
        let volumes = Set(spec.files.map(\.volume))
        let files: [String] = images.flatMap(\.volumes).compactMap { volume in
            guard case .named(let name) = volume.source, volumes.contains(name) else { return nil }
            return volume.target
        }
        var found = Set(variables.filter { !$0.hasPrefix("MESH_") }).sorted() + Set(files).sorted()
        if let backup = spec.placement.data.backup, !backup.password.isEmpty || !backup.variables.isEmpty {
            found.append("its backup keys")
        }
        if spec.placement.sites.contains(where: { !$0.variables.isEmpty || $0.contents["key"] != nil }) {
            found.append("its site keys")
        }
        return found
    }
}
