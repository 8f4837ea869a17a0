// An order that no longer holds, or not everywhere, though no operator has taken it back. The host that knows why says so in its status, until the
// workload's next change.

import Identity
import Primitives
import Workloads

package struct Setback: Hashable, Sendable {
    package enum Cause: Hashable, Sendable {
        /// An instance on this host has ended as the text describes, and the former version is back.
        case ended(String)
        /// Like `ended`, for an unhealthy instance, with the last output of its check.
        case unhealthy(String)
        /// The order was typed on this host while another host changed the workload, too.
        case overridden(by: String)
        /// The order still holds, but this host couldn't look for a newer image.
        case notUpdated(String)
        /// The host that signed the order has been removed. Only the hosts that had it by then follow it.
        case orphaned
        /// The order was orphaned, and the order that the other hosts had is back.
        case undone
    }

    package var workload: WorkloadName
    /// The version of the order that no longer holds.
    package var version: UInt64
    package var cause: Cause

    package init(_ workload: WorkloadName, version: UInt64, _ cause: Cause) {
        self.workload = workload
        self.version = version
        self.cause = cause
    }

    /// Whether another order holds in its place.
    package var hasReplaced: Bool {
        switch cause {
        case .notUpdated, .orphaned: false
        case .ended, .unhealthy, .overridden, .undone: true
        }
    }
}

extension Setback {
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

    /// Nil for one that this release can't read.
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
    /// The setbacks that living hosts report.
    package var setbacks: [(host: String, setback: Setback)] {
        livingHosts.sorted { $0.host < $1.host }.flatMap { host in host.setbacks.map { (host.host, $0) } }
    }
}
