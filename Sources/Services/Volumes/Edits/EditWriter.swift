// The home's part: writes a user's edits into a volume, with the ids of its image, while the service may be running.

import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package struct EditWriter {
    private let root: FilePlace
    /// Removed files go there, since their removal from an unused directory may have been a cleanup.
    private let aside: String

    /// - Returns: the encoded paths of the conflicts. If there are any, nothing was written.
    package static func run(_ edits: [UInt8], on volume: ManagedVolume, _ paths: MeshPaths) throws -> [UInt8]
    {
        let records = LineageRecords(paths: paths)
        return try records.locking(volume.title) {
            guard let record = records.record(of: volume.title), record.hold == nil,
                FileStatus(volume.directory) != nil
            else {
                throw CommandError(
                    "cannot apply your edits: the volume \(volume.title) is missing or blocked on its host",
                    fix: "see mesh ps")
            }
            let worker = try SnapshotWorker(["edit", volume.directory, volume.placeAside(paths)])
            try worker.stream.send(edits)
            switch try HostMessage(canonical: worker.stream.receive(atMost: HostMessage.bytesMaximum)) {
            case .bytes(let conflicts): return conflicts
            case .refused(let what, let fix): throw CommandError(what, fix: fix)
            default: throw HostMessage.unexpected
            }
        }
    }

    /// The process that `SnapshotWorker` starts.
    static func serve(_ directory: String, aside: String) throws {
        let stream = FramedStream(descriptor: STDIN_FILENO)
        let answer: HostMessage
        do {
            let edits = try FileEdits(canonical: stream.receive(atMost: HostMessage.bytesMaximum))
            answer = .bytes(CBOR.array([.texts(try apply(edits, to: directory, aside: aside))]).encoded())
        } catch { answer = .refused(what: CommandError(error).what, fix: CommandError(error).fix) }
        try stream.send(answer.encoded())
    }

    /// - Returns: the paths of the conflicts.
    static func apply(_ edits: FileEdits, to directory: String, aside: String) throws -> [String] {
        guard let root = FilePlace(root: directory) else { throw DiskSpace.failure(directory) }
        let writer = EditWriter(root: root, aside: aside)
        let new = Set(edits.edits.filter { $0.after?.kind == .directory }.map(\.path))
        let conflicts: [String] = edits.edits.filter { edit in
            guard let place = root.below(edit.path) else {
                // The service has removed or replaced a directory above the file.
                let parent = String(edit.path[..<(edit.path.lastIndex(of: "/") ?? edit.path.startIndex)])
                return edit.after != nil && !new.contains(parent)
            }
            return edits.isConflict(edit, with: FileState(place.name, in: place.parent))
        }.map(\.path)
        guard conflicts.isEmpty, !edits.isTrial else { return conflicts }
        for edit in edits.edits { try writer.write(edit) }
        return []
    }

    private func write(_ edit: FileEdits.Edit) throws {
        func check(_ result: Int32) throws {
            guard result < 0 else { return }
            throw CommandError(
                "cannot write \(edit.path): \(errorText(errno))", fix: "check the volume's disk")
        }
        guard let place = root.below(edit.path) else { return try check(edit.after == nil ? 0 : -1) }
        let (parent, name): (Int32, String) = (place.parent.descriptor, place.name)
        let current: FileState? = FileState(name, in: place.parent)
        if let current, current.kind != edit.after?.kind {
            guard !edit.path.isEmpty else { return }
            // A directory in which the service has files of its own stays.
            if current.kind == .directory {
                unlinkat(parent, name, AT_REMOVEDIR)
            } else {
                try setAside(edit.path, place)
            }
        }
        if let after = edit.after {
            if after.kind == .directory {
                if current?.kind != .directory { try check(mkdirat(parent, name, 0o700)) }
            } else if current?.hasContent(of: after) != true {
                try replace(place, with: edit.content, after, isMounted: edit.path.isEmpty, check)
            }
            if after.kind != .link, let file = place.parent.child(name) {
                try check(fchmod(file.descriptor, after.permissions))
                try check(fsync(file.descriptor))
            }
        }
        try check(fsync(parent))
    }

    /// - Parameter isMounted: whether the volume is this one file, whose programs wouldn't see another file of its name.
    private func replace(
        _ place: FilePlace, with content: [UInt8], _ state: FileState, isMounted: Bool,
        _ check: (Int32) throws -> Void
    ) throws {
        let parent: Int32 = place.parent.descriptor
        let draft: String = isMounted ? place.name : ".mesh-edit"
        if !isMounted { unlinkat(parent, draft, 0) }
        if state.kind == .link {
            try check(symlinkat(content.terminated, parent, draft))
        } else {
            let flags: Int32 = O_WRONLY | O_NOFOLLOW | O_CLOEXEC | (isMounted ? O_TRUNC : O_CREAT | O_EXCL)
            let file: Int32 = openat(parent, draft, flags, state.permissions)
            try check(file)
            defer { close(file) }
            try check(FileBytes.write(content, to: file) ? fchmod(file, state.permissions) : -1)
            let time = timespec(
                tv_sec: state.modified / 1_000_000_000, tv_nsec: max(0, state.modified % 1_000_000_000))
            try check(futimens(file, [time, time]))
            try check(fsync(file))
        }
        var former = stat()
        if fstatat(parent, place.name, &former, AT_SYMLINK_NOFOLLOW) == 0 {
            try check(fchownat(parent, draft, former.st_uid, former.st_gid, AT_SYMLINK_NOFOLLOW))
        }
        try check(renameat(parent, draft, parent, place.name))
    }

    private func setAside(_ path: String, _ place: FilePlace) throws {
        var target: String = aside
        for name in path.split(separator: "/") {
            guard mkdir(target, 0o755) == 0 || errno == EEXIST,
                FileStatus(target, followsLink: false)?.isDirectory == true
            else { throw DiskSpace.failure(target) }
            target += "/" + name
        }
        guard renameat(place.parent.descriptor, place.name, AT_FDCWD, target) == 0, Durable.syncName(target)
        else {
            throw DiskSpace.failure(target)
        }
    }
}
