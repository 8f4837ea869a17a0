// What a spec changes of the one before it, and what that takes. Typed configs are compared, never their texts.

import Primitives
import SidecarProtocol

enum WishChange: Equatable {
    case new
    case none
    /// Its sidecar takes the keys over while the program runs.
    case live([String])
    /// Its runner does, and neither program nor sidecar notices.
    case kept([String])
    /// Only another start of the program does.
    case restart([String])

    init(from old: Wish?, to new: AppliedWorkload, trustDomain: String?) {
        guard let old else {
            self = .new
            return
        }
        guard var before = old.readConfiguration(trustDomain: trustDomain) else {
            self = .restart(["its config"])
            return
        }
        let wish = new.wish
        var after = new.configuration
        (before.place, after.place) = (old.place, wish.place)
        let keys = ConfigurationKey.all.filter { $0.differs(before, after) }
        var fixed = keys.filter(\.needsStart).map(\.name)
        if old.folder != wish.folder { fixed.append("its folder") }
        if old.ownEnvironment != wish.ownEnvironment { fixed.append("its variables") }
        if wish.images.differs(from: old.images) { fixed.append("its image") }
        if old.preparation != wish.preparation { fixed.append("what comes before its start") }
        if old.files != wish.files { fixed.append("its files") }
        if old.schedule.isSet != wish.schedule.isSet { fixed.append("schedule") }
        var names = keys.map(\.name)
        if old.published != wish.published, !names.contains("publish") { names.append("publish") }
        if old.labels != wish.labels { names.append("labels") }
        if old.patience != wish.patience { names.append("its stop timeout") }
        if old.health != wish.health, !names.contains("health") { names.append("health") }
        if !fixed.isEmpty {
            self = .restart(fixed)
        } else {
            self = names.isEmpty ? .none : keys.contains { $0.change == .live } ? .live(names) : .kept(names)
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
        case .restart(let keys): "would be started anew, for \(keys.joined(separator: ", "))"
        }
    }
}

extension ConfigurationKey {
    var needsStart: Bool { change == .fixed || change == .atNextStart }
}
