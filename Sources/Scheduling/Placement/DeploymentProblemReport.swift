// A report that a deployment order is no longer in effect on some or all hosts, although no operator has withdrawn the order. The
// host that knows the cause includes the report in its host status until the workload is next changed.

import Identity
import Primitives
import Workloads

package struct DeploymentProblemReport: Hashable, Sendable {
    package enum Cause: Hashable, Sendable {
        /// An instance on this host has exited as the text describes, so the workload was rolled back to its previous version.
        case ended(String)
        /// An instance was unhealthy, so the workload was rolled back. The text is the last output of its health check.
        case unhealthy(String)
        /// The deployment order was issued on this host, but a concurrent change from the named host has overridden it.
        case overridden(by: String)
        /// The deployment order is still in effect, but this host couldn't check for a newer image. The text is the reason.
        case notUpdated(String)
        /// The host that signed the deployment order has been removed from the domain. Only hosts that had received the order
        /// before the removal follow it.
        case orphaned
        /// The host that signed the deployment order was removed from the domain. The workload has reverted to the order that the
        /// other hosts had.
        case undone
    }

    package var workload: WorkloadName
    /// The version of the workload's spec in the deployment order that this report is about.
    package var version: UInt64
    package var cause: Cause

    package init(_ workload: WorkloadName, version: UInt64, _ cause: Cause) {
        self.workload = workload
        self.version = version
        self.cause = cause
    }

    /// Whether the deployment order that this report is about has been replaced by another.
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
    /// The rollbacks and other order problems that live hosts report.
    package var setbacks: [(host: String, setback: DeploymentProblemReport)] {
        livingHosts.sorted { $0.host < $1.host }.flatMap { host in host.setbacks.map { (host.host, $0) } }
    }
}
