// What a spec changes of the one before it, and what that takes.

import HostClient
import Placement
import Primitives
import Workloads

enum SpecChange: Equatable {
    case new
    case none
    /// Its sidecar takes the keys over while the program runs.
    case live([String])
    /// Its runner does, and neither program nor sidecar notices.
    case kept([String])
    /// Only another start of the program does.
    case restart([String])

    init(from old: WorkloadSpec?, to new: AppliedWorkload, trustDomain: String?) {
        guard let old else {
            self = .new
            return
        }
        guard let before = old.readConfiguration(trustDomain: trustDomain) else {
            self = .restart(["its config"])
            return
        }
        let found = SpecDifference(
            from: old, before, to: new.spec, new.configuration, hasStaleFiles: new.hasStaleFiles)
        if !found.fixed.isEmpty {
            self = .restart(found.fixed)
        } else {
            self = found.names.isEmpty ? .none : found.isLive ? .live(found.names) : .kept(found.names)
        }
    }

    var needsStart: Bool {
        switch self {
        case .new, .restart: true
        case .none, .live, .kept: false
        }
    }

    /// As it is said beforehand.
    var plan: String {
        switch self {
        case .new: "would be started"
        case .none: "nothing changes"
        case .live(let keys), .kept(let keys): "would take over \(keys.joined(separator: ", ")) while it runs"
        case .restart(let keys): "would be restarted, for \(keys.joined(separator: ", "))"
        }
    }
}
