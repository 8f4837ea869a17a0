// Implements `mesh-launch --inside-ids --only DIRECTORY COMMAND …`, which runs a program that unpacks an untrusted archive.
// Everything outside DIRECTORY is mounted read-only, so links in the archive can't redirect its files. With a preceding
// `--no-devices`, the program also can't create device nodes. That option restricts root in the way that a user namespace
// restricts other users.

import CLinuxShims
import Glibc

struct DirectorySandbox {
    private var directory: OSString?
    private var makesDevices = true

    /// Removes the sandbox's options from the beginning of a command.
    init(taking words: inout [OSString]) {
        if words.first?.description == "--no-devices" {
            makesDevices = false
            words.removeFirst()
        }
        guard words.count > 1, words[0].description == "--only" else { return }
        directory = words[1]
        words.removeFirst(2)
    }

    /// Applies the sandbox to this process and any program that it executes.
    func enter() throws(LaunchFailure) {
        if !makesDevices {
            // CAP_MKNOD
            try checked(mesh_bound_capabilities(~(1 << 27)), "cannot drop CAP_MKNOD")
        }
        guard let directory else { return }
        guard let real = realpath(directory.cString, nil) else {
            throw LaunchFailure("cannot find \(directory): \(errorText(errno))", fix: "create the directory")
        }
        defer { free(real) }
        let path = String(cString: real)
        let needs = { (_: Int32) in
            "unpacking files requires mount namespaces; run `mesh check` for details"
        }
        try checked(mesh_unshare(Int32(MESH_NEW_MOUNTS)), "cannot create a mount namespace", fix: needs)
        try MountSetup.makeMountsPrivate()
        let own = try checked(mesh_open_tree(path, 1), "cannot bind-mount \(path)", fix: needs)
        let root = try checked(
            open("/", Int32(MESH_PLACE_ONLY) | O_DIRECTORY | O_CLOEXEC),
            "cannot open the host's root directory")
        try checked(mesh_make_read_only(root, 1), "cannot make the host file system read-only", fix: needs)
        try checked(mesh_move_mount(own, path), "cannot bind-mount \(path) onto itself", fix: needs)
        close(own)
        close(root)
    }
}
