// Folders of the state folder that hold files of images and volumes. Set-uid programs may be among these, and anybody's
// data is: whatever the umask is, nobody but their owner gets in.

import Glibc
import Workloads

package enum PrivateFolder {
    /// Makes a folder of the state folder, and those above it. The state folder itself may be one that others pass through.
    package static func make(_ folder: String, in paths: MeshPaths) throws(Complaint) {
        var parent = ""
        for part in paths.state.split(separator: "/").dropLast() {
            parent += "/\(part)"
            try makeOne(parent, mode: 0o755)
        }
        try makeOne(paths.state, mode: 0o700)
        try check(paths.state)
        var path = paths.state
        for part in folder.dropFirst(paths.state.count).split(separator: "/") {
            path += "/\(part)"
            try makeOne(path, mode: 0o700)
            try check(path)
            guard chmod(path, 0o700) < 0 else { continue }
            throw WriteFailure.unwritable(path)
        }
    }

    private static func makeOne(_ path: String, mode: mode_t) throws(Complaint) {
        guard mkdir(path, mode) < 0, errno != EEXIST else { return }
        let code = errno
        guard FileStatus(path) == nil else { return }
        errno = code
        throw WriteFailure.unwritable(path)
    }

    private static func check(_ path: String) throws(Complaint) {
        let owner = geteuid()
        guard let status = FileStatus(path), status.isFolder else {
            throw Complaint("\(path) is no directory", fix: "remove it, or name another by MESH_STATE_DIR")
        }
        guard status.owner == owner else {
            throw Complaint(
                "the directory \(path) is user \(status.owner)'s, and not user \(owner)'s",
                fix: "run this as its owner, or name another by MESH_STATE_DIR")
        }
        guard status.permissions & 0o022 == 0 else {
            throw Complaint("others may write to the directory \(path)", fix: "chmod go-w \(path)")
        }
    }
}
