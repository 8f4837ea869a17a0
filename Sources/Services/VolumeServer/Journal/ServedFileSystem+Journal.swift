// Describes each change of a volume with `sync` in journal records, and determines what the change's reply has to wait for.
//
// The records are read back from the files after the change, so they include every side effect, such as cleared set-ID bits.

import CVolumeServer
import Glibc
import SystemIO
import VolumeServerLogic

extension ServedFileSystem {
    /// The files that a request is about to link, rename, replace or remove.
    private struct NamedFiles {
        var subject: FUSEFileStatus?
        var replaced: FUSEFileStatus?
    }

    /// The largest file without a name that is sent when it gets one. A larger file ends the session.
    private static let linkedBytesMaximum: Int = 32 << 20

    /// Applies a request to a volume with `sync`, and sets `barrier` if the reply may have to wait.
    func applyAndRecord(_ request: FUSERequest, in volume: SyncedVolumeRoot, reply: inout FUSEReply)
        throws(SystemError) -> Remainder
    {
        if let remainder = try applyIfRewrite(request, reply: &reply) { return remainder }
        endRewrites()
        let before: NamedFiles = try namedFiles(of: request)
        var remainder: Remainder
        do {
            remainder = try perform(request, reply: &reply)
        } catch {
            record(request, before, failure: error.code, in: volume)
            throw error
        }
        record(request, before, failure: 0, in: volume)
        if case .blocking(.sync) = remainder {
            journals.noteSync(ofInode: try status(of: request.node).inode)
        } else if let file = before.subject, journals.wasRecentlySynced(file.inode) {
            // SQLite commits by deleting its journal, and a mail server delivers by renaming. Neither always syncs the directory.
            remainder = .blocking(.syncDirectories(openDirectories(changedBy: request)))
        } else {
            barrier = journals.barrierForRoom(in: volume.name)
            return remainder
        }
        barrier = journals.barrierForSync(of: volume.name)
        return remainder
    }

    private func namedFiles(of request: FUSERequest) throws(SystemError) -> NamedFiles {
        switch request.operation {
        case .link(let existing, _): NamedFiles(subject: try status(of: existing))
        case .remove(let name, _): NamedFiles(subject: try status(of: name, in: request.node))
        case .rename(let name, let directory, let newName, _):
            NamedFiles(
                subject: try status(of: name, in: request.node),
                replaced: try status(of: newName, in: directory))
        default: NamedFiles()
        }
    }

    private func status(of name: FUSEName, in directory: FUSENodeID) throws(SystemError) -> FUSEFileStatus? {
        try FUSEFileStatus.ifPresent(in: try nodes.descriptor(of: directory), name)
    }

    private func openDirectories(changedBy request: FUSERequest) -> [Int32] {
        var directories: [FUSENodeID] = [request.node]
        if case .rename(_, let other, _, _) = request.operation, other != request.node {
            directories.insert(other, at: 0)
        }
        return directories.compactMap { try? nodes.descriptor(of: $0) }
            .map { open(path(ofDescriptor: $0), O_RDONLY | O_DIRECTORY | O_CLOEXEC) }.filter { $0 >= 0 }
    }

    // MARK: Records

    private func record(
        _ request: FUSERequest, _ before: NamedFiles, failure: Int32, in volume: SyncedVolumeRoot
    ) {
        guard request.operation.changesFiles else { return }
        // The root's time is tracked even without a session, so that the next one doesn't end for a change that it has seen.
        if nodes.table.entry(of: request.node)?.directory == FUSENodeTable.root || before.subject != nil {
            volume.refresh()
        }
        journals.append(in: volume.name) { try? records(of: request, before, failure: failure, volume) }
    }

    /// Throws if the change can't be described, which ends the volume's sessions.
    private func records(
        of request: FUSERequest, _ before: NamedFiles, failure: Int32, _ volume: SyncedVolumeRoot
    ) throws(SystemError) -> [JournalRecord] {
        let file: FUSEFileStatus = try status(of: request.node)
        // A snapshot identifies a file by its inode number only on the volume's own file system.
        guard file.device == volume.status?.device else { throw SystemError("record", code: EXDEV) }
        guard file.links > 0, file.isCopied else { return [] }
        let status: JournalRecord = .status(file.inode, file.recorded)
        switch request.operation {
        case .write(let write):
            let bytes = UnsafeRawBufferPointer(rebasing: write.bytes.prefix(failure == 0 ? writtenBytes : 0))
            if file.inode != volume.status?.inode {
                lastWrite = LastWrite(
                    node: request.node, volume: volume.name, file: file,
                    range: write.offset..<write.offset + bytes.count)
            }
            // The kernel removes a file's capabilities by a request of its own, except before a direct write.
            return [status]
                + JournalRecord.describingWrite(of: bytes, to: file.inode, at: write.offset, replacing: [])
                + (write.openFlags & mesh_open_direct != 0 ? try attributes(of: request.node, file) : [])
        case .allocate(_, _, let mode):
            let (punchHole, zeroRange): (Int32, Int32) = (0x02, 0x10)
            guard mode & (punchHole | zeroRange) != 0, ![EOPNOTSUPP, EINVAL, EFBIG].contains(failure),
                let range = request.operation.changedBytes
            else { return [status] + (try attributes(of: request.node, file)) }
            guard failure == 0 else { throw SystemError("fallocate", code: failure) }
            return [status, .zero(file.inode, range)] + (try attributes(of: request.node, file))
        case .setStatus, .setAttribute, .removeAttribute:
            return [status] + (try attributes(of: request.node, file))
        default:
            return failure == 0 ? try nameRecords(of: request, before, directory: file.inode) + [status] : []
        }
    }

    private func nameRecords(of request: FUSERequest, _ before: NamedFiles, directory: UInt64)
        throws(SystemError) -> [JournalRecord]
    {
        func adding(_ file: FUSEFileStatus?, to directory: UInt64, _ name: FUSEName) -> [JournalRecord] {
            file.flatMap { $0.isCopied ? [.addName($0.inode, directory: directory, name: name.bytes)] : nil }
                ?? []
        }
        func removing(_ file: FUSEFileStatus?, from directory: UInt64, _ name: FUSEName) -> [JournalRecord] {
            file.flatMap {
                $0.isCopied ? [.removeName($0.inode, directory: directory, name: name.bytes)] : nil
            } ?? []
        }
        switch request.operation {
        case .create(let name, let creation):
            if case .unnamedFile = creation.kind { return [] }
            guard let file = try status(of: name, in: request.node), let node = nodes.table.node(of: file)
            else { throw SystemError("record", code: ENOENT) }
            var target: [UInt8] = []
            if case .symbolicLink(let text) = creation.kind { target = text.bytes }
            return file.isCopied
                ? [.create(file.inode, file.recorded, target: target)] + (try attributes(of: node, file))
                    + adding(file, to: directory, name) : []
        case .link(let node, let name):
            guard let file = before.subject, file.links == 0 else {
                return adding(before.subject, to: directory, name)
            }
            return try wholeFile(node, file) + adding(file, to: directory, name)
        case .remove(let name, _):
            return removing(before.subject, from: directory, name)
        case .rename(let name, let node, let newName, let flags):
            let destination: FUSEFileStatus = try status(of: node)
            let isExchange: Bool = flags & 2 != 0
            guard before.subject?.inode != before.replaced?.inode else { return [] }
            return removing(before.subject, from: directory, name)
                + removing(before.replaced, from: destination.inode, newName)
                + adding(before.subject, to: destination.inode, newName)
                + adding(isExchange ? before.replaced : nil, to: directory, name)
                + [.status(destination.inode, destination.recorded)]
        default: return []
        }
    }

    /// Returns the records for a file that was created without a name. Nothing was recorded for the file until now.
    private func wholeFile(_ node: FUSENodeID, _ file: FUSEFileStatus) throws(SystemError) -> [JournalRecord]
    {
        guard file.size <= ServedFileSystem.linkedBytesMaximum else {
            throw SystemError("record", code: EFBIG)
        }
        let source: Int32 = try succeeding(
            open(path(ofDescriptor: try nodes.descriptor(of: node)), O_RDONLY | O_CLOEXEC), "open")
        defer { close(source) }
        guard let bytes = FileBytes.read(source, upTo: Int(file.size)), bytes.count == file.size else {
            throw SystemError("read")
        }
        return [.create(file.inode, file.recorded, target: []), .write(file.inode, offset: 0, bytes: bytes)]
            + (try attributes(of: node, file))
    }

    /// Snapshots have the attributes of files and directories only.
    private func attributes(of node: FUSENodeID, _ file: FUSEFileStatus) throws(SystemError)
        -> [JournalRecord]
    {
        guard file.isDirectory || file.type == S_IFREG else { return [] }
        let source: String = path(ofDescriptor: try nodes.descriptor(of: node))
        guard listxattr(source, nil, 0) > 0 else { return [.attributes(file.inode, [])] }
        var buffer = [CChar](repeating: 0, count: 1 << 16)
        let count: Int = try succeeding(listxattr(source, &buffer, buffer.count), "listxattr")
        let names: [FUSEName] = buffer[..<count].split(separator: 0).map { $0 + [0] }
        let attributes: [JournalRecord.Attribute] = names.compactMap { name in
            let size: Int = getxattr(source, name, &buffer, buffer.count)
            return size < 0
                ? nil
                : JournalRecord.Attribute(
                    name: name.bytes, value: buffer[..<size].map(UInt8.init(bitPattern:)))
        }
        return [.attributes(file.inode, attributes)]
    }
}

extension FUSEName {
    fileprivate var bytes: [UInt8] { dropLast().map(UInt8.init(bitPattern:)) }
}

extension FUSEFileStatus {
    /// Snapshots omit sockets and devices.
    fileprivate var isCopied: Bool {
        type == S_IFREG || type == S_IFDIR || type == S_IFLNK || type == S_IFIFO
    }

    /// The status as a snapshot stores it.
    var recorded: JournalRecord.Status {
        let seconds: Int = Swift.max(-(1 << 33), Swift.min(modified.seconds, 1 << 33))
        return JournalRecord.Status(
            mode: mode, user: user, group: group,
            modified: UInt64(truncatingIfNeeded: seconds * 1_000_000_000 + modified.nanoseconds),
            size: type == S_IFREG ? Int(size) : 0)
    }
}
