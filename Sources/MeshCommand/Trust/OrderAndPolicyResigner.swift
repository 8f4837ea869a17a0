// Signs deployment orders and policies again before the keys that signed them become invalid, so that hosts still accept those
// orders and policies after a restart. Running workloads aren't affected.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum OrderAndPolicyResigner {
    /// Signs deployment orders again with this host's key, if the certificate that signed them is about to become invalid.
    ///
    /// - Parameter isEnding: returns whether a certificate's signatures will no longer be accepted.
    /// - Returns: the names of the workloads, and of other subjects such as hosts, whose current orders this host's key couldn't sign.
    @discardableResult
    static func signDeploymentOrdersAgain(
        _ paths: MeshPaths, where isEnding: (Certificate) -> Bool
    ) throws -> [String] {
        guard FileStatus(paths.managedWorkloadDirectory(OrderAndPolicyResigner.state)) != nil,
            let runner = try RunnerClient(paths),
            let bundle = try StoredTrustState(paths)?.bundle
        else { return [] }
        let key = try OperatorKey.loadOrCreate(paths)
        var left: [String] = []
        var last = ""
        while case .tell(let place, let bytes) = requestNextDeploymentOrder(after: last, from: runner) {
            last = place
            guard let certificate = PlacementOrder.certificate(of: bytes), isEnding(certificate),
                let order = try? PlacementOrder(canonical: bytes, verifiedBy: bundle)
            else { continue }
            let isFormer = !place.hasPrefix(PlacementOrder.keyPrefix)
            // If this order removed a host from the domain and that host has since rejoined, don't sign the order again.
            if case .host(let name, PlacementOrder.removedDuty, _) = order.subject,
                try isHostAlive(name, runner)
            {
                continue
            }
            guard let key, !isEnding(key.certificate), key.isAuthorizedToSign(order.subject),
                order.spec?.isOutline != true
            else {
                if !isFormer {
                    left.append(place.split(separator: "/", maxSplits: 1).last.map(String.init) ?? place)
                }
                continue
            }
            let renewed = key.signDeploymentOrderAgain(order)
            _ = try runner.sendRequest(isFormer ? .placeFormer(renewed) : .place(renewed))
        }
        return left
    }

    /// Makes this host join the domain's scheduling, so that it receives the stored deployments even if it has never deployed
    /// anything. If this host can't join, returns without receiving them.
    static func syncDeploymentOrders(_ directories: DirectoryOptions) {
        guard FileStatus(directories.paths.managedWorkloadDirectory(OrderAndPolicyResigner.state)) == nil,
            DomainHosts.isEligibleForDomainScheduling(directories.paths),
            let runner = try? RunnerClient.connectOrStart(directories.value),
            let hosts = try? DomainHosts(runner, begins: true), (try? hosts.waitForFirstHostStatuses()) != nil
        else { return }
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 5_000
        runner.wait(deadline: deadline) { (try? hosts.allHosts().count) ?? 0 >= 2 }
    }

    /// Returns the IDs of the keys that have signed deployments, but that can't be traced to a host. The certificate of such a
    /// key names no host, and none of `hosts` lists the key as its own.
    static func operatorKeyIDsWithUnknownHost(_ paths: MeshPaths, besides hosts: [KnownHost]) throws
        -> [[UInt8]]
    {
        guard FileStatus(paths.managedWorkloadDirectory(OrderAndPolicyResigner.state)) != nil,
            let runner = try RunnerClient(paths)
        else { return [] }
        var known = Set(hosts.flatMap(\.keyIDs))
        if let own = try OperatorKey.loadOrCreate(paths) { known.insert(own.certificate.signingKey.keyID) }
        var strange: [[UInt8]] = []
        var last = ""
        while case .tell(let place, let bytes) = requestNextDeploymentOrder(after: last, from: runner) {
            last = place
            guard let certificate = PlacementOrder.certificate(of: bytes),
                certificate.contents.hostKeyID == nil,
                known.insert(certificate.signingKey.keyID).inserted
            else { continue }
            strange.append(certificate.signingKey.keyID)
        }
        return strange
    }

    private static let state = try! WorkloadName(namespace: "mesh", name: "hosts")

    /// Requests the stored deployment order that follows `key`. Returns `.done` on an error, because a runner of an earlier
    /// release doesn't support this request.
    private static func requestNextDeploymentOrder(after key: String, from runner: RunnerClient)
        -> RunnerResponse
    {
        (try? runner.sendRequest(.orderAfter(key))) ?? .done
    }

    private static func isHostAlive(_ name: String, _ runner: RunnerClient) throws(CommandError) -> Bool {
        guard case .hosts(let hosts) = try runner.sendRequest(.hosts) else { return false }
        return hosts.contains { $0.isAlive && (try? HostStatus(canonical: $0.hostStatus))?.host == name }
    }

    /// Signs the current policy again with this host's key, if the key that signed any stored policy is about to become invalid.
    static func signPolicyAgainIfKeyIsEnding(_ paths: MeshPaths, where isEnding: (Certificate) -> Bool) throws
    {
        guard try StoredPolicyReader.allPolicies(paths).contains(where: { isEnding($0.certificate) }) else {
            return
        }
        _ = try LocalPolicyDistribution(try PolicyDraft(following: paths).signed(), paths, within: 10)
    }
}
