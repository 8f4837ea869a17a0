// Sets aside the data that a host has shared with its former domain, when that host joins a different domain.
//
// The scheduling store, the history and the alert settings are merged among a domain's hosts. In the new domain they would add hosts
// that don't exist, and replace its alert receivers. Pools often run one project under one name, so a host that leaves a pool also
// sets aside that pool's volumes and states. Nothing is deleted.

import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

enum FormerDomainData {
    /// Stops the runner, and moves the files. Call this once the host's workloads have stopped. Returns notes for the user.
    static func setAside(leaving former: TrustBundle, _ paths: MeshPaths) throws(CommandError) -> [String] {
        guard FileStatus(paths.stateDataDirectory(.domainStore)) != nil else { return [] }
        var moving: [String] = [
            paths.state + "/data/mesh", paths.deploymentOrdersDirectory(.domain), paths.alertsDirectory,
            paths.historyDirectory, paths.leasesDirectory,
        ]
        var (subject, notes): (String, [String]) = ("deployments, history and alert settings", [])
        if let pool = try StoredPolicyReader.poolName(paths) {
            moving += specs(in: .domain, paths).map { paths.stateDataDirectory($0.workload) }
            let local: [WorkloadSpec] = specs(in: .host, paths).filter {
                !IdentityPattern.meshOwn.matches($0.workload) && !$0.volumes.isEmpty
            }
            if local.isEmpty {
                moving += [
                    paths.volumesDirectory, paths.lineageDirectory, paths.originsDirectory,
                    paths.volumeUsesFile,
                    paths.state + "/sites",
                ]
                subject = "volumes, states, " + subject
            } else {
                notes.append(
                    "all volumes stay in place, because \(local[0].workload) is deployed on this host alone; remove those "
                        + "of \(pool) with mesh volume remove, or projects with the same names may use them")
            }
        }
        try RunnerClient.stopRunner(paths)
        let aside: String =
            "\(paths.state)/\(former.trustDomain).left-\(KeyFiles.nowInWholeSeconds().seconds)"
        for path in moving where FileStatus(path) != nil {
            let target: String = aside + path.dropFirst(paths.state.count)
            try KeyFiles.makeDirectory(FilePath.directory(of: target))
            try KeyFiles.move(path, target)
        }
        return ["the former domain's \(subject) were moved to \(aside)"] + notes
    }

    private static func specs(in scope: DeploymentOrderScope, _ paths: MeshPaths) -> [WorkloadSpec] {
        FileBytes.entryNames(inDirectory: paths.deploymentOrdersDirectory(scope)).compactMap { key in
            // A removed workload keeps its state, and only its previous order names it.
            guard scope == .domain || key.hasPrefix(PlacementOrder.keyPrefix) else { return nil }
            return DeploymentOrderDiskReader.readDeploymentOrder(forKey: key, scope: scope, in: paths)?.spec
        }
    }
}
