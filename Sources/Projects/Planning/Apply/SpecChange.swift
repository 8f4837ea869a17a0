// The difference between a spec and its predecessor, and how it is applied.

import Applications
import Placement
import Workloads

package enum SpecChange: Equatable {
    case new
    case none
    /// The listed config keys have changed, and the sidecar applies the changes without restarting the program.
    case live([String])
    /// The runner applies the changes to these config keys, and neither the program nor the sidecar notices.
    case kept([String])
    /// The changes to these config keys need a restart of the program.
    case restart([String])

    /// Determines how the change from `old` to `new` is applied.
    ///
    /// - Parameter before: the config in `old`; nil if it can't be read.
    init(from old: WorkloadSpec?, _ before: WorkloadConfiguration?, to new: WorkloadToApply) {
        guard let old else {
            self = .new
            return
        }
        guard let before else {
            self = .restart(["its config"])
            return
        }
        let found = WorkloadSpecDiff(
            from: old, before, to: new.spec, new.configuration, hasStaleFiles: new.hasStaleFiles)
        if !found.fixed.isEmpty {
            self = .restart(found.fixed)
        } else {
            self = found.names.isEmpty ? .none : found.isLive ? .live(found.names) : .kept(found.names)
        }
    }

    package var needsStart: Bool {
        switch self {
        case .new, .restart: true
        case .none, .live, .kept: false
        }
    }

    /// The description that `mesh apply --diff` prints.
    var previewText: String {
        switch self {
        case .new: "would be started"
        case .none: "nothing changes"
        case .live(let keys), .kept(let keys):
            "would update \(keys.joined(separator: ", ")) without a restart"
        case .restart(let keys): "would be restarted to update \(keys.joined(separator: ", "))"
        }
    }

    /// A short description of the change. The JSON output of `mesh apply --diff` shows it as the cause of the deployment.
    var cause: String {
        switch self {
        case .new: "new"
        case .none: "start or refresh"
        case .live(let keys), .kept(let keys), .restart(let keys): "changed: \(keys.joined(separator: ", "))"
        }
    }
}
