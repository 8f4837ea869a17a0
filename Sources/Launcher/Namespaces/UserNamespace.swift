// Creates and enters user namespaces that are referred to by a descriptor.

import CLinuxShims
import Glibc
import SystemIO

enum UserNamespace {
    /// Creates a user namespace with the plan's outer ID maps, and returns its descriptor. The calling process stays where it is.
    static func create(_ identity: IDMappingPlan) throws(LaunchFailure) -> Int32 {
        let (own, childs) = try UnixSocketPacket.makeSocketPair()
        let child: pid_t = try ProgramSpawner.fork("a process", parentDeathSignal: SIGKILL) {
            close(own)
            guard mesh_unshare(Int32(MESH_NEW_USER)) == 0, UnixSocketPacket.send([1], to: childs) else {
                return 1
            }
            // The namespace has to contain a process until its maps are written.
            _ = UnixSocketPacket.receive(from: childs)
            return 0
        }
        close(childs)
        defer {
            close(own)
            ChildProcess.wait(for: child)
        }
        guard case .packet = UnixSocketPacket.receive(from: own) else {
            throw LaunchFailure("cannot create a user namespace", fix: "run `mesh check` for details")
        }
        try identity.writeOuterNamespaceIDMaps(for: child)
        return try checked(
            open("/proc/\(child)/ns/user", O_RDONLY | O_CLOEXEC), "cannot open the user namespace")
    }

    /// Creates a user namespace inside `parent`, which must map all IDs of this user's images. The new namespace has the same IDs
    /// on the host as one that `create` returns.
    static func create(_ identity: IDMappingPlan, inside parent: Int32) throws(LaunchFailure) -> Int32 {
        try ProgramSpawner.openDescriptorInChild("create a user namespace") { () throws(LaunchFailure) in
            try enter(parent)
            return try create(identity.nestedInImageFilesNamespace)
        }
    }

    static func enter(_ namespace: Int32) throws(LaunchFailure) {
        try checked(mesh_enter_namespace(namespace, Int32(MESH_NEW_USER)), "cannot enter the user namespace")
    }
}
