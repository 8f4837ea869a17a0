// The user and group ID mappings of a workload's two nested user namespaces.
//
//   caller's namespace ── A (outer): owns the networks; the launcher's helpers and the sidecar run as its root
//                         └─ B (inner): the workload's own; the program sees its IDs
//
//   user: keep                   A: 0 ← caller                                B: caller ← 0
//   user: root, run by a user    A: 0 ← caller, 1… ← /etc/subuid's ranges     B: same as A
//   user: root, run by root      A: all of the launcher's IDs, unchanged      B: same as A

package struct IDMappingPlan: Equatable, Sendable {
    /// A line of an ID map: `count` IDs starting at `inside` map to the IDs starting at `outside`.
    package struct Extent: Equatable, Sendable {
        package var inside: UInt32
        package var outside: UInt32
        package var count: UInt32

        package init(_ inside: UInt32, _ outside: UInt32, _ count: UInt32) {
            self.inside = inside
            self.outside = outside
            self.count = count
        }
    }

    /// Specifies which process writes the ID maps of the outer user namespace.
    package enum IDMapWriter: Equatable, Sendable {
        /// A launcher that maps only its own ID, which needs no privileges.
        case anybody
        /// A launcher that runs as root.
        case launcher
        /// The newuidmap and newgidmap programs, which map the subordinate ranges that root has allocated to the user.
        case subordinate
    }

    package var users: [Extent]
    package var groups: [Extent]
    package var writer: IDMapWriter
    /// The user ID map of the inner namespace (B). Its `outside` values are IDs in the outer namespace (A).
    package var innerUsers: [Extent]
    package var innerGroups: [Extent]
    /// Whether the workload keeps the IDs of the user who launched it, and so has no capabilities and can't gain privileges.
    package var isKept: Bool

    package static func mappingOnlyCallerIDs(user: UInt32, group: UInt32) -> IDMappingPlan {
        IDMappingPlan(
            users: [Extent(0, user, 1)], groups: [Extent(0, group, 1)], writer: .anybody,
            innerUsers: [Extent(user, 0, 1)], innerGroups: [Extent(group, 0, 1)], isKept: true)
    }

    /// Returns a plan that maps every ID of the launcher's namespace to itself.
    ///
    /// - Parameters:
    ///   - users: the launcher's /proc/self/uid_map.
    ///   - groups: the launcher's /proc/self/gid_map.
    package static func mappingAllIDs(users: [Extent], groups: [Extent]) -> IDMappingPlan {
        func mappingIDsToThemselves(_ extents: [Extent]) -> [Extent] {
            extents.map { Extent($0.inside, $0.inside, $0.count) }
        }
        return IDMappingPlan(
            users: mappingIDsToThemselves(users), groups: mappingIDsToThemselves(groups), writer: .launcher,
            innerUsers: mappingIDsToThemselves(users),
            innerGroups: mappingIDsToThemselves(groups), isKept: false)
    }

    package static func mappingSubordinateIDs(
        user: UInt32, group: UInt32, userRanges: [SubordinateRange], groupRanges: [SubordinateRange]
    ) -> IDMappingPlan {
        let users = extents(ownID: user, userRanges)
        let groups = extents(ownID: group, groupRanges)
        return IDMappingPlan(
            users: users, groups: groups, writer: .subordinate,
            innerUsers: users.map { Extent($0.inside, $0.inside, $0.count) },
            innerGroups: groups.map { Extent($0.inside, $0.inside, $0.count) }, isKept: false)
    }

    private static func extents(ownID own: UInt32, _ ranges: [SubordinateRange]) -> [Extent] {
        var extents = [Extent(0, own, 1)]
        var next: UInt32 = 1
        for range in ranges {
            let (end, overflows) = next.addingReportingOverflow(range.count)
            guard !overflows else { break }
            extents.append(Extent(next, range.start, range.count))
            next = end
        }
        return extents
    }

    /// The same plan for an outer namespace whose parent already maps the user's IDs in this way, and whose maps are written from
    /// that parent.
    package var nestedInImageFilesNamespace: IDMappingPlan {
        var plan: IDMappingPlan = self
        plan.users = users.map { Extent($0.inside, $0.inside, $0.count) }
        plan.groups = groups.map { Extent($0.inside, $0.inside, $0.count) }
        if writer == .subordinate { plan.writer = .launcher }
        return plan
    }

    /// The groups that may open ping sockets, for the workload's `ping_group_range` sysctl, which accepts only mapped IDs up to
    /// Int32.max.
    package var pingGroups: ClosedRange<UInt32> {
        guard let first = groups.first(where: { $0.inside == 0 }), first.count > 0 else { return 0...0 }
        return 0...min(first.count - 1, UInt32(Int32.max))
    }

    /// Formats `extents` as the contents of a uid_map or gid_map file.
    package static func mapFileText(_ extents: [Extent]) -> String {
        extents.map { "\($0.inside) \($0.outside) \($0.count)\n" }.joined()
    }

    /// Parses a uid_map or gid_map file. Returns nil if it is empty or malformed.
    package static func parseMapFile(_ text: String) -> [Extent]? {
        var extents: [Extent] = []
        for line in text.split(separator: "\n") {
            let numbers = line.split(separator: " ").map { UInt32($0) }
            guard numbers.count == 3, let inside = numbers[0], let outside = numbers[1],
                let count = numbers[2]
            else { return nil }
            extents.append(Extent(inside, outside, count))
        }
        return extents.isEmpty ? nil : extents
    }
}

/// A line of /etc/subuid or /etc/subgid: `name:start:count`.
package struct SubordinateRange: Equatable, Sendable {
    package var start: UInt32
    package var count: UInt32

    package init(start: UInt32, count: UInt32) {
        self.start = start
        self.count = count
    }

    /// Returns the ranges of the user with the given name or ID. At most four are returned, so that an ID map with the user's own
    /// ID has at most five lines.
    package static func parse(_ text: String, name: String, userID: UInt32) -> [SubordinateRange] {
        let owners = [name, String(userID)]
        let lines = text.split(separator: "\n").compactMap { line -> SubordinateRange? in
            let parts = line.split(separator: ":", omittingEmptySubsequences: false)
            guard parts.count == 3, owners.contains(String(parts[0])), let start = UInt32(parts[1]),
                let count = UInt32(parts[2]), count > 0
            else { return nil }
            return SubordinateRange(start: start, count: count)
        }
        return Array(lines.prefix(4))
    }
}
