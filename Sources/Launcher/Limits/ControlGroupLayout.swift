// Parses where the cgroup hierarchies are mounted, and which cgroups this process is in. The parsing does no I/O.
//
// Theory of operation
//
//   cgroup v2 has one hierarchy for all controllers, and v1 has one per controller. Both versions can coexist, with each
//   controller in either. /proc/self/cgroup lists the process's cgroups, one line per hierarchy:
//     0::/user.slice/session-3.scope         version 2
//     4:memory:/user.slice                   version 1
//   /proc/self/mountinfo gives each hierarchy's mount point, and the cgroup at the root of that mount.

import SystemIO

struct ControlGroupLayout: Equatable {
    /// The mount point of the cgroup v2 hierarchy and the path of this process's cgroup in it, or nil if it isn't visible.
    private(set) var unified: (top: String, own: String)?
    /// The path of this process's cgroup in each v1 hierarchy, keyed by controller.
    private(set) var older: [String: String] = [:]

    /// - Parameters:
    ///   - groups: the content of /proc/self/cgroup.
    ///   - mounts: the mounts of the process's namespace.
    init(groups: String, mounts: [MountTable.Entry]) {
        var paths: [Substring: Substring] = [:]
        for line in groups.split(separator: "\n") {
            let parts = line.split(separator: ":", maxSplits: 2, omittingEmptySubsequences: false)
            guard parts.count == 3 else { continue }
            // Several controllers may share a tree: `cpu,cpuacct`.
            for name in parts[1].split(separator: ",") { paths[name] = parts[2] }
            if parts[1].isEmpty { paths[""] = parts[2] }
        }
        for mount in mounts {
            func own(_ path: Substring) -> String? {
                ControlGroupLayout.cgroupDirectory(path, mountRoot: mount.root, mountPoint: mount.point)
            }
            if mount.type == "cgroup2", unified == nil, let own = paths[""].flatMap(own) {
                unified = (mount.point, own)
            } else if mount.type == "cgroup" {
                for option in mount.options.split(separator: ",") where older[String(option)] == nil {
                    older[String(option)] = paths[option].flatMap(own)
                }
            }
        }
    }

    /// Returns the file system path of `group`, or nil if it is outside the mounted part of the hierarchy.
    private static func cgroupDirectory(_ group: Substring, mountRoot root: String, mountPoint place: String)
        -> String?
    {
        var rest = group
        if root != "/" {
            guard group == root || group.hasPrefix(root + "/") else { return nil }
            rest = group.dropFirst(root.count)
        }
        guard !rest.hasPrefix("/..") else { return nil }
        return rest == "/" || rest.isEmpty ? place : "\(place)\(rest)"
    }

    static func == (left: ControlGroupLayout, right: ControlGroupLayout) -> Bool {
        left.older == right.older && left.unified?.top == right.unified?.top
            && left.unified?.own == right.unified?.own
    }

    static func current() -> ControlGroupLayout {
        ControlGroupLayout(
            groups: FileBytes.readText("/proc/self/cgroup") ?? "",
            mounts: MountTable.current())
    }
}
