// Creates the history entry for a deployment order: what it changes, and who issued it. Values of variables and commands are omitted.

import Identity
import Orders
import Primitives
import Workloads

extension HistoryEntry {
    /// Creates the entry for `order`. Returns nil if the order changes nothing, for example because it was only signed again.
    ///
    /// - Parameter command: the command that issued the order, such as `mesh apply`.
    package init?(
        _ order: PlacementOrder, after former: PlacementOrder?, by user: String, with command: String,
        at time: WallTime
    ) {
        var (kind, name, subcommand, changes) = (Kind.change, "", "", [String]())
        var details = ["by": user, "command": command]
        switch order.subject {
        case .remove(let workload):
            guard former?.spec != nil else { return nil }
            name = workload.description
            subcommand = "removed"
        case .host(let host, let duty, let labels):
            var (before, known) = ("open", [String: String]())
            if case .host(_, let duty, let labels)? = former?.subject {
                before = duty
                known = labels
            }
            guard duty != before || labels != known else { return nil }
            if !host.isEmpty { details["host"] = host }
            subcommand = duty == before ? "labelled" : duty == "open" ? "opened" : duty
            if duty == before { changes = labels.map { "\($0.key)=\($0.value)" }.sorted() }
        case .run(let spec, let isStopped, let turn):
            name = spec.workload.description
            subcommand = "applied"
            details["file"] = spec.source
            guard case .run(let old, let wasStopped, let last)? = former?.subject else { break }
            changes = HistoryEntry.changeDescriptions(from: old, to: spec)
            if !old.placement.home.isEmpty, !spec.placement.home.isEmpty,
                old.placement.home != spec.placement.home
            {
                kind = .move
                subcommand = "moved from \(old.placement.home) to \(spec.placement.home)"
                (details["from"], details["to"]) = (old.placement.home, spec.placement.home)
            } else if isStopped != wasStopped {
                subcommand = !isStopped ? "resumed" : order.isPause ? "paused" : "stopped"
            } else if turn != last || !changes.isEmpty {
                subcommand = changes.isEmpty ? "restarted" : "changed"
            } else {
                return nil
            }
            if changes.isEmpty { details["file"] = nil }
        }
        let list = changes.joined(separator: ", ")
        details["changed"] = changes.isEmpty ? nil : list
        let text = "\(subcommand) by \(user) (\(command))" + (changes.isEmpty ? "" : ": \(list)")
        self.init(kind, name, text, details: details, at: time)
    }

    private static func changeDescriptions(from old: WorkloadSpec, to new: WorkloadSpec) -> [String] {
        guard let before = old.decodedConfiguration, let after = new.decodedConfiguration else {
            return old.launchVersion == new.launchVersion ? [] : ["its config"]
        }
        let difference = WorkloadSpecDiff(from: old, before, to: new, after)
        let names = difference.names + difference.fixed.filter { !difference.names.contains($0) }
        return names.compactMap { name in
            switch name {
            case "image": "image \(before.image.name) → \(after.image.name)"
            case "its image": names.contains("image") ? nil : "the content of its image"
            case "instances" where old.placement.count != new.placement.count:
                "instances \(instanceCountText(old.placement.count)) → \(instanceCountText(new.placement.count))"
            default: name
            }
        }
    }

    private static func instanceCountText(_ count: PlacementSettings.InstanceCount) -> String {
        if case .number(let number) = count { "\(number)" } else { "each-host" }
    }
}
