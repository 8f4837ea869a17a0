// What applied workloads need of each other, and of those that are kept already.

import SidecarProtocol

struct AppliedNeeds {
    /// Needs that nothing meets yet, a line each.
    private(set) var notes: [String] = []

    /// Refuses what could never start.
    init(_ applied: [AppliedWorkload], in paths: MeshPaths) throws(Complaint) {
        var wishes = StoredOrders.specs(in: paths)
        for workload in applied { wishes[workload.wish.workload] = workload.wish }
        if let circle = Need.circle(among: wishes.mapValues(\.needs)) {
            let way = (circle + [circle[0]]).map(\.description).joined(separator: " needs ")
            throw Complaint(
                "\(way), so that none of them could ever start", fix: "take one of these needs out",
                exitCode: 2)
        }
        for wish in applied.map(\.wish) {
            for need in wish.needs {
                guard let other = wishes[need.workload] else {
                    notes.append(
                        "\(wish.source): note: \(wish.workload) waits \(need.wording), which neither these files "
                            + "nor earlier ones name")
                    continue
                }
                if need.condition == .healthy, !other.isOutline, other.health == nil, other.checks.isEmpty,
                    !applied.contains(where: {
                        $0.wish.workload == need.workload && $0.configuration.isChecked
                    }),
                    !AppliedNeeds.isUnknown(need.workload, applied, paths)
                {
                    let isService = applied.contains {
                        $0.wish.workload == need.workload && $0.compose != nil
                    }
                    throw AppliedNeeds.complaint(
                        wish, need, "it has no health check",
                        "add \(isService ? "healthcheck: to it in" : "health: to") \(other.source)")
                }
                if need.condition == .completed, other.restart == .always {
                    throw AppliedNeeds.complaint(
                        wish, need, "it is started again after each end",
                        "add restart: on-failure to \(other.source)")
                }
            }
        }
    }

    /// Whether its image may have a check of its own, and isn't here yet.
    private static func isUnknown(
        _ name: WorkloadName, _ applied: [AppliedWorkload], _ paths: MeshPaths
    ) -> Bool {
        let image = applied.first { $0.wish.workload == name }?.configuration.image.name ?? ""
        guard !image.isEmpty, let name = try? ImageName(parsing: image) else { return false }
        return ImageStore(paths: paths).image(name) == nil
    }

    private static func complaint(_ wish: Wish, _ need: Need, _ why: String, _ fix: String) -> Complaint {
        Complaint("\(wish.source): \(wish.workload) waits \(need.wording), and \(why)", fix: fix, exitCode: 2)
    }
}
