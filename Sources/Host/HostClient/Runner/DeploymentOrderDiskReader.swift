// Reads this host's accepted deployment orders directly from disk, so that the runner needn't be running.

import ConfigFiles
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

package enum DeploymentOrderDiskReader {
    package static func readDeploymentOrder(
        forKey key: String, scope: DeploymentOrderScope, in paths: MeshPaths
    )
        -> PlacementOrder?
    {
        (try? FileContent.read(paths.deploymentOrderFile(key, scope), atMost: Limits.runnerFrameBytesMaximum))
            .flatMap { PlacementOrder(accepted: $0) }
    }

    /// Returns the workload's spec (its deployed config). Tries the deployment to this host alone, then the deployment to the
    /// whole domain, and then the spec that is stored for the workload's first instance on this host.
    package static func readWorkloadSpec(of name: WorkloadName, in paths: MeshPaths) -> WorkloadSpec? {
        DeploymentOrderScope.allCases.lazy.compactMap {
            readDeploymentOrder(forKey: PlacementOrder.storeKey(of: name), scope: $0, in: paths)?.spec
        }
        .first
            ?? WorkloadSpec.storedSpec(of: name, in: paths)
    }

    /// Returns whether the workload's domain-wide deployment was signed with this host's key for deploying (its operator key).
    package static func isDeploymentSignedByThisHost(_ name: WorkloadName, in paths: MeshPaths) -> Bool {
        let file = paths.deploymentOrderFile(PlacementOrder.storeKey(of: name), .domain)
        guard let bytes = try? FileContent.read(file, atMost: Limits.runnerFrameBytesMaximum),
            let key = try? OperatorKey.loadOrCreate(paths)
        else { return false }
        return PlacementOrder.certificate(of: bytes)?.signingKey == key.certificate.signingKey
    }

    /// Returns the images of the specs that `currentAndPreviousSpecs` returns.
    package static func referencedImages(in paths: MeshPaths) -> [ImageDigests] {
        currentAndPreviousSpecs(in: paths).map(\.images)
    }

    /// Returns the specs of each workload's current deployment orders, its previous deployment orders, and its first instance on
    /// this host.
    package static func currentAndPreviousSpecs(in paths: MeshPaths) -> [WorkloadSpec] {
        specs(in: paths).keys.flatMap { name -> [WorkloadSpec] in
            let key = PlacementOrder.storeKey(of: name)
            let specs = DeploymentOrderScope.allCases.flatMap { scope in
                [key, PlacementOrder.formerPrefix + key].map {
                    readDeploymentOrder(forKey: $0, scope: scope, in: paths)?.spec
                }
            }
            return (specs + [WorkloadSpec.storedSpec(of: name, in: paths)]).compactMap { $0 }
        }
    }

    /// Returns the deployed configs (specs) of all workloads, including workloads that an earlier release runs without a stored
    /// deployment order.
    package static func specs(in paths: MeshPaths) -> [WorkloadName: WorkloadSpec] {
        var specs: [WorkloadName: WorkloadSpec] = [:]
        for namespace in FileBytes.entryNames(inDirectory: paths.managedDirectory) {
            for name in FileBytes.entryNames(inDirectory: "\(paths.managedDirectory)/\(namespace)") {
                guard let workload = try? WorkloadName(namespace: namespace, name: name) else { continue }
                specs[workload] = WorkloadSpec.storedSpec(of: workload, in: paths)
            }
        }
        for scope in [DeploymentOrderScope.domain, .host] {
            for key in FileBytes.entryNames(inDirectory: paths.deploymentOrdersDirectory(scope))
            where key.hasPrefix(PlacementOrder.keyPrefix) {
                if let spec = readDeploymentOrder(forKey: key, scope: scope, in: paths)?.spec {
                    specs[spec.workload] = spec
                }
            }
        }
        return specs
    }
}

extension WorkloadSpec {
    /// Returns the deployed config (spec) that is stored for the workload's first instance on this host, or nil if none can be read.
    package static func storedSpec(of workload: WorkloadName, in paths: MeshPaths) -> WorkloadSpec? {
        storedSpec(in: paths.managedWorkloadDirectory(workload))
    }

    package static func storedSpec(in directory: String) -> WorkloadSpec? {
        guard let bytes = try? FileContent.read(directory + "/wish", atMost: Limits.runnerFrameBytesMaximum),
            let spec = try? CBORFields(array: CBOR(canonical: bytes)).bytes(0)
        else { return nil }
        return try? WorkloadSpec(canonical: spec)
    }

    /// Returns the spec's typed config, compiling it if the spec is from an earlier release that stored only the text.
    package func readConfiguration(trustDomain: String? = nil) -> WorkloadConfiguration? {
        decodedConfiguration
            ?? (try? ConfigurationCompiler.compile(configuration, file: source, trustDomain: trustDomain))?
            .configuration
    }
}
