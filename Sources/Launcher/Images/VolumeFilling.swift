// A new volume begins as what the image has at its place: files, owners and all.

import CLinuxShims
import Glibc
import SystemIO

enum VolumeFilling {
    /// A draft is locked for as long as a launch fills it.
    private static let draftPrefix = ".filling-"

    /// Does nothing where the volume is there. Others that fill it at the same time have the same to put there.
    ///
    /// - Parameters:
    ///   - root: the image's files.
    ///   - target: the volume's place there.
    static func fill(_ folder: String, from root: Int32, at target: String) throws(LaunchFailure) {
        guard !Folders.exists(folder) else { return }
        let end = folder.lastIndex(of: "/") ?? folder.startIndex
        let parent = String(folder[..<end])
        removeAbandonedDrafts(in: parent)
        let (draft, lock) = try makeDraft(in: parent, for: folder)
        defer { close(lock) }
        let place = mesh_open_inside(root, target, Int32(MESH_PLACE_ONLY) | O_DIRECTORY)
        defer { if place >= 0 { close(place) } }
        if place >= 0, let path = ImageTree.path(of: place) { try copy(path, to: draft) }
        // Another workload may have mounted the volume meanwhile, though it is still empty.
        guard mesh_rename_new(draft, folder) < 0 else {
            Durable.syncName(folder)
            return
        }
        let code = errno
        Folders.remove(draft)
        guard code == EEXIST || code == ENOTEMPTY else {
            throw LaunchFailure("can't make the volume \(folder): \(errorText(code))", fix: "")
        }
    }

    /// A folder for any user, where there is none. Several programs may make it at the same time.
    static func makeEmpty(_ folder: String) throws(LaunchFailure) {
        let former = umask(0)
        defer { umask(former) }
        let parent = String(folder[..<(folder.lastIndex(of: "/") ?? folder.startIndex)])
        for (path, mode): (String, mode_t) in [(parent, 0o700), (folder, 0o777)]
        where mkdir(path, mode) < 0 && errno != EEXIST {
            throw LaunchFailure(
                "can't make the directory \(path): \(errorText(errno))", fix: "make room on that disk")
        }
    }

    private static func makeDraft(
        in parent: String, for folder: String
    ) throws(LaunchFailure) -> (path: String, lock: Int32) {
        while true {
            let draft = "\(parent)/\(draftPrefix)\(UInt64.random(in: 0...(.max)))"
            try checked(mkdir(draft, 0o755), "can't make the volume \(folder)") { _ in
                "make room on that disk"
            }
            // Until it is locked, another launch may remove it as abandoned.
            let lock = open(draft, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
            if lock < 0, errno == ENOENT { continue }
            try checked(lock, "can't make the volume \(folder)")
            flock(lock, LOCK_EX)
            if Folders.exists(draft) { return (draft, lock) }
            close(lock)
        }
    }

    private static func removeAbandonedDrafts(in parent: String) {
        for name in Folders.list(parent) where name.hasPrefix(draftPrefix) {
            let lock = open("\(parent)/\(name)", O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
            guard lock >= 0 else { continue }
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { Folders.remove("\(parent)/\(name)") }
            close(lock)
        }
    }

    private static func copy(_ source: String, to folder: String) throws(LaunchFailure) {
        guard case .found(let program) = Programs.search(SystemText("cp"), path: Array("/usr/bin:/bin".utf8))
        else {
            throw LaunchFailure("can't fill a volume without cp", fix: "install coreutils")
        }
        var output: [UInt8] = []
        let words = [program.description, "-a", "--reflink=auto", "--", source + "/.", folder]
        let status = WaitStatus(raw: try Spawn.run(words, output: &output))
        guard status == .exited(code: 0) else {
            Folders.remove(folder)
            throw LaunchFailure(
                "can't fill a volume with what the image has there: cp ended with \(status.text)",
                fix: "check whether the disk of the state directory has room")
        }
        guard FileBytes.names(in: folder).isEmpty || Durable.syncDisk(of: folder) else {
            defer { Folders.remove(folder) }
            throw LaunchFailure(
                "can't fill a volume: \(errorText(errno))", fix: "check the disk of \(folder)")
        }
    }
}
