// A report that a deployment is no longer in effect on some or all hosts, although no operator has withdrawn it, or that its
// image couldn't be updated. The host that knows the cause includes the report in the status that it sends to the other hosts,
// normally until the workload is next changed.

import Identity
import Primitives
import Workloads

package struct DeploymentProblemReport: Hashable, Sendable {
    package enum Cause: Hashable, Sendable {
        /// An instance on this host has exited as the text describes, so the workload was rolled back to its previous version.
        case ended(String)
        /// An instance was unhealthy, so the workload was rolled back. The text is the last output of its health check.
        case unhealthy(String)
        /// This host deployed the workload, but a concurrent change made on the host `by` has overridden that deployment.
        case overridden(by: String)
        /// The deployment is still in effect, but this host couldn't check for a newer image. The associated value says why.
        case notUpdated(String)
        /// The host that signed the deployment has been removed from the domain. The deployment is in effect only on the hosts
        /// that had received it before the removal.
        case orphaned
        /// The host that signed the deployment was removed from the domain, so the deployment was undone. The workload has
        /// reverted to the deployment that the other hosts had.
        case undone
    }

    package var workload: WorkloadName
    /// The workload version whose deployment had the problem.
    package var version: UInt64
    package var cause: Cause

    package init(_ workload: WorkloadName, version: UInt64, _ cause: Cause) {
        self.workload = workload
        self.version = version
        self.cause = cause
    }

    /// Whether the deployment that had the problem has been replaced by another, for example by a rollback.
    package var wasOrderReplaced: Bool {
        switch cause {
        case .notUpdated, .orphaned: false
        case .ended, .unhealthy, .overridden, .undone: true
        }
    }
}

extension DeploymentProblemReport {
    var item: CBOR {
        let (kind, text): (UInt64, String) =
            switch cause {
            case .ended(let text): (0, text)
            case .unhealthy(let text): (1, text)
            case .overridden(let host): (2, host)
            case .notUpdated(let text): (3, text)
            case .orphaned: (4, "")
            case .undone: (5, "")
            }
        return .array([Slot(workload).item, .unsigned(version), .unsigned(kind), .text(text)])
    }

    /// Decodes a report. Returns nil if this release can't read it.
    init?(_ item: CBOR) {
        guard let fields = try? CBORFields(array: item), let text = fields[3]?.asText else { return nil }
        let causes: [Cause] = [
            .ended(text), .unhealthy(text), .overridden(by: text), .notUpdated(text), .orphaned, .undone,
        ]
        guard let kind = fields[2]?.asUnsigned, kind < causes.count else { return nil }
        try? self.init(Slot(fields.item(0)).workload, version: fields.unsigned(1), causes[Int(kind)])
    }
}

extension HostPlacer {
    /// The deployment problems, such as rollbacks, that live hosts report, each with the reporting host.
    package var setbacks: [(host: String, setback: DeploymentProblemReport)] {
        livingHosts.sorted { $0.host < $1.host }.flatMap { host in host.setbacks.map { (host.host, $0) } }
    }
}
