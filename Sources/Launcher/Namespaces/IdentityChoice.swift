// Chooses the ID mapping of a launch from the config's `user:` setting.

import Glibc
import SystemIO
import Workloads

extension IDMappingPlan {
    /// Returns the ID mapping that the `user` setting requires when the launcher runs as `account`.
    static func forUserSetting(
        _ user: WorkloadConfiguration.User, launcherAccount account: UnixAccount
    ) throws(LaunchFailure) -> IDMappingPlan {
        let isRoot = account.userID == 0
        switch user {
        case .automatic: return isRoot ? try mappingAllIDs() : keepingCallerIDs(of: account)
        case .keep: return keepingCallerIDs(of: account)
        case .root: return isRoot ? try mappingAllIDs() : try mappingSubordinateIDs(of: account)
        case .named(let name):
            // If the launcher was started as root, it has already switched to the configured user. So running as any other user
            // here is an error.
            guard name == account.name else {
                throw LaunchFailure(
                    "\(account.name) cannot run a workload as user \(name)",
                    fix: "start mesh-launch as root, or as \(name)")
            }
            return keepingCallerIDs(of: account)
        }
    }

    /// Returns the ID mapping for a program in an image, which may run as any of the image's users.
    ///
    /// - Parameter hasOneOwner: whether the image was unpacked without subordinate IDs, so that one user owns all its files.
    static func forProgramInImage(
        launcherAccount account: UnixAccount, imageUser user: ImageUser, hasOneOwner: Bool
    ) throws(LaunchFailure) -> IDMappingPlan {
        if account.userID == 0 { return try mappingAllIDs() }
        guard hasOneOwner else { return try mappingSubordinateIDs(of: account) }
        return mappingSingleID(account, as: user.userID, group: user.groupID)
    }

    /// Returns the ID mapping for working with images' files, which includes all IDs available to `account`.
    static func forAccessingImageFiles(as account: UnixAccount) throws(LaunchFailure) -> IDMappingPlan {
        if account.userID == 0 { return try mappingAllIDs() }
        let hasMapper = ["newuidmap", "newgidmap"].allSatisfy {
            if case .found = ExecutableLocator.search(OSString($0)) { true } else { false }
        }
        let plan = hasMapper ? try? mappingSubordinateIDs(of: account) : nil
        return plan ?? mappingSingleID(account, as: 0, group: 0)
    }

    private static func mappingSingleID(_ account: UnixAccount, as user: UInt32, group: UInt32)
        -> IDMappingPlan
    {
        var plan = mappingOnlyCallerIDs(user: account.userID, group: account.groupID)
        plan.innerUsers = [Extent(user, 0, 1)]
        plan.innerGroups = [Extent(group, 0, 1)]
        plan.isKept = false
        return plan
    }

    private static func keepingCallerIDs(of account: UnixAccount) -> IDMappingPlan {
        mappingOnlyCallerIDs(user: account.userID, group: account.groupID)
    }

    private static func mappingAllIDs() throws(LaunchFailure) -> IDMappingPlan {
        guard let users = FileBytes.readText("/proc/self/uid_map").flatMap({ parseMapFile($0) }),
            let groups = FileBytes.readText("/proc/self/gid_map").flatMap({ parseMapFile($0) })
        else { throw LaunchFailure("cannot read /proc/self/uid_map", fix: "mount /proc") }
        return mappingAllIDs(users: users, groups: groups)
    }

    private static func mappingSubordinateIDs(of account: UnixAccount) throws(LaunchFailure) -> IDMappingPlan
    {
        func ranges(_ path: String) throws(LaunchFailure) -> [SubordinateRange] {
            let ranges = SubordinateRange.parse(
                FileBytes.readText(path) ?? "", name: account.name, userID: account.userID)
            guard !ranges.isEmpty else {
                throw LaunchFailure(
                    "images and user: root require subordinate IDs for \(account.name), but \(path) has none",
                    fix: "usermod --add-subuids 100000-165535 --add-subgids 100000-165535 \(account.name)")
            }
            return ranges
        }
        return mappingSubordinateIDs(
            user: account.userID, group: account.groupID, userRanges: try ranges("/etc/subuid"),
            groupRanges: try ranges("/etc/subgid"))
    }
}
