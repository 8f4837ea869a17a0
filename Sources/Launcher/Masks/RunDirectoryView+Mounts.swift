// Mounts the workload's private /run, which mirrors the host's /run without the hidden entries. Runs in the workload's mount namespace.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

extension RunDirectoryView {
    /// Attaches the pending mounts.
    ///
    /// - Parameter place: opens the directory that the view is mounted on.
    func attachPendingMounts(openingMountPoint place: () throws(LaunchFailure) -> Int32) throws(LaunchFailure)
    {
        let trees: [(name: OSString, tree: Int32)] = pending
        pending = []
        defer { for (_, tree) in trees { close(tree) } }
        if !isAttached { try attachBaseTmpfs(onMountPoint: try place()) }
        if let view = pendingView.take() {
            if mounted != base {
                MountSetup.unmountLazily(mounted)
                close(mounted)
            }
            mounted = view
            try MountSetup.attachDetachedMount(view, onto: base, pathForErrors: path, isReadOnly: false)
        }
        for (name, tree) in trees {
            let place: Int32 = mesh_open_beneath(mounted, name.cString)
            guard place >= 0 else { continue }
            // Errors are ignored, because the host may have deleted the entry in the meantime.
            try? MountSetup.attachDetachedMount(
                tree, onto: place, pathForErrors: path, isReadOnly: access == .readOnly)
            close(place)
        }
    }

    private func attachBaseTmpfs(onMountPoint place: Int32) throws(LaunchFailure) {
        defer { close(place) }
        try MountSetup.attachDetachedMount(base, onto: place, pathForErrors: path, isReadOnly: false)
        (mounted, isAttached) = (base, true)
        guard access == .readOnly else { return }
        // Stack a read-only mount on top. The workload's init process continues to write through the writable mount beneath.
        mounted = try checked(mesh_open_entry_tree(base, "."), "cannot bind-mount \(path)")
        try MountSetup.attachDetachedMount(mounted, onto: base, pathForErrors: path, isReadOnly: true)
    }
}
