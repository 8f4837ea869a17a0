// Where the kernel's control groups are mounted, and in which of them this process is. Pure.
//
// Theory of operation
//
//   Version 2 has one tree for all controllers. Version 1 has one for each, and both can stand side by side, with a
//   controller in either. /proc/self/cgroup names the groups, a line a tree:
//     0::/user.slice/session-3.scope         version 2
//     4:memory:/user.slice                   version 1
//   /proc/self/mountinfo says where each tree is seen, and from which of its groups on.

import SystemIO

struct ControlGroupLayout: Equatable {
    /// The tree of version 2, and this process's group in it; nil where it isn't seen.
    private(set) var unified: (top: String, own: String)?
    /// This process's group in each controller's tree of version 1.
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
                ControlGroupLayout.path(path, from: mount.root, at: mount.point)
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

    /// Nil where the group lies outside of what is mounted.
    private static func path(_ group: Substring, from root: String, at place: String) -> String? {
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
            groups: FileBytes.text("/proc/self/cgroup") ?? "",
            mounts: MountTable.current())
    }
}
