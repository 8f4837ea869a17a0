// Receives another host's snapshot into a store. Updates are atomic: after an interruption and any journal replay, the store
// holds either the older or the newer snapshot.
//
// Theory of operation
//
//   New pages and files are written to their final locations, and an interrupted transfer resumes from them. Changed
//   blocks of existing files go into a journal. Once everything is on disk, the new root is written as `next`. From then
//   on the update is committed: the journal is replayed, also after a crash, and `next` replaces the old root.
//
//   Each step normally examines only the pages that differ. The whole store is examined if, for example, an interrupted
//   transfer has left the file `unfinished`.

import AgentLogic
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO

struct SnapshotCopyReceiver {
    private struct RequestedFile {
        let id: UInt64
        let blocks: [Int]
        let bytes: Int
        let isNew: Bool
    }

    /// The maximum number of pages or files in one request.
    private static let requestMaximum = 4_096

    private let store: SnapshotStore
    private let volumes: [String]

    var indexFile: String { store.directory + "/index" }
    private var nextFile: String { store.directory + "/next" }
    private var journalFile: String { store.directory + "/journal" }
    private var unfinishedFile: String { store.directory + "/unfinished" }
    private var emptyIndex: PagedIndex { PagedIndex(in: store.directory) }

    /// Creates a receiver that writes snapshots of `volumes` into `store`. Each volume is named as `NAMESPACE/NAME`.
    init(of volumes: [String], in store: SnapshotStore) {
        self.volumes = volumes
        self.store = store
    }

    /// Receives the snapshot that another host has offered, unless the store already has it. `digest` identifies the snapshot.
    /// Returns once the store holds that snapshot.
    ///
    /// - Parameter willCommit: called once all of the new snapshot has arrived, while the store still holds the older snapshot.
    func receiveSnapshot(
        digest: [UInt8], over link: some SnapshotTransferConnection, willCommit: () throws -> Void = {}
    ) throws {
        try replayJournal()
        let held = try? FileContent.read(indexFile, atMost: HostMessage.bytesMaximum)
        guard held.map({ BLAKE2b.hash($0) }) != digest else { return }
        try link.send(HostMessage.morePages.encoded())
        let bytes = try link.receive(atMost: HostMessage.bytesMaximum)
        let new: PagedIndex
        var isDraft = false
        var isPaged = false
        // Release 0.2.0 sends the snapshot's whole index at once, instead of in pages. Recognize that format, a CBOR array of arrays.
        if bytes.count > 1, bytes[1] >> 5 == 4 {
            let whole = try SnapshotIndex(canonical: bytes)
            try beginTransfer(volumeNames: whole.volumes)
            try DiskSpace.requireSpace(2 * bytes.count, at: store.directory)
            new = try PagedIndex(whole, in: store.directory)
        } else if case .root(let root, let draft) = try HostMessage(canonical: bytes) {
            new = PagedIndex(try SnapshotIndexRoot(canonical: root), in: store.directory)
            guard new.digest == digest else { throw HostMessage.unexpected }
            try beginTransfer(volumeNames: Array(new.root.volumes.keys))
            (isDraft, isPaged) = (draft, true)
        } else {
            throw HostMessage.unexpected
        }
        try transferAndCommitSnapshot(
            index: new, isPaged: isPaged, isDraft: isDraft, over: link, willCommit: willCommit)
        guard isDraft else { return }
        try link.send(HostMessage.done.encoded())
        // The received snapshot is only the first pass of a move to this host, and is inconsistent. Throw, so that no caller
        // records it as a valid copy.
        throw CommandError(
            "the volume's copy is incomplete: only the first pass of its move was received",
            fix: "finish the move")
    }

    /// Throws if the stored snapshot can't be unpacked here, because this host can't assign the user or group IDs that own its files.
    func requireUsableFileOwners() throws {
        try replayJournal()
        let held: PagedIndex = try loadIndex(at: indexFile)
        try HighestSnapshotOwnerIDs(cachedIn: store.directory, of: held).requireAssignable(
            for: held, in: store.directory)
    }

    /// Checks that the sender offers the expected volumes, and creates the file `unfinished`, which shows that a transfer is
    /// under way. The file gets a size of 1 if an earlier transfer may have left stray files in the store, and is empty
    /// otherwise.
    private func beginTransfer(volumeNames names: [String]) throws {
        guard names.sorted() == volumes.map({ String($0.split(separator: "/").last ?? "") }).sorted() else {
            throw HostMessage.unexpected
        }
        try store.createDirectories()
        let isClean = try !loadIndex(at: indexFile).root.volumes.isEmpty && FileStatus(unfinishedFile) == nil
        try OpenSnapshotFile(unfinishedFile, O_WRONLY | O_CREAT).resize(isClean ? 0 : 1)
    }

    /// Loads the snapshot index at `path`. An index that release 0.2.0 wrote in one piece is split into pages. Returns an empty
    /// index if the file is missing or damaged.
    func loadIndex(at path: String) throws -> PagedIndex {
        guard FileStatus(path) != nil else { return emptyIndex }
        let bytes = try FileContent.read(path, atMost: HostMessage.bytesMaximum)
        if SnapshotIndexRoot.isEncodedRoot(bytes) {
            return PagedIndex(
                (try? SnapshotIndexRoot(canonical: bytes)) ?? SnapshotIndexRoot(), in: store.directory)
        }
        guard let whole = try? SnapshotIndex(canonical: bytes) else { return emptyIndex }
        try store.createDirectories()
        _ = try OpenSnapshotFile(unfinishedFile, O_WRONLY | O_CREAT)
        let paged = try PagedIndex(whole, in: store.directory)
        try syncNewPagesAndFiles(index: paged, since: emptyIndex, files: [], otherPaths: [])
        try KeyFiles.writeAtomically(path, paged.root.encoded())
        return paged
    }

    // MARK: Updating

    private func transferAndCommitSnapshot(
        index new: PagedIndex, isPaged: Bool, isDraft: Bool, over link: some SnapshotTransferConnection,
        willCommit: () throws -> Void
    ) throws {
        var old = try loadIndex(at: indexFile)
        defer {
            // If the transfer was interrupted, keep the received files so that it can resume. Delete them if the disk is full.
            if FileStatus(nextFile) == nil, FileStatus(unfinishedFile) != nil,
                (try? DiskSpace.requireSpace(1, at: store.directory)) == nil
            {
                try? removeFilesAndPages(notReferencedBy: [loadIndex(at: indexFile)])
            }
            // Delete the journal only after the check above. Freeing its space earlier would hide that the disk is full.
            if FileStatus(nextFile) == nil { unlink(journalFile) }
        }
        let wanted: [RequestedFile]
        do {
            wanted = try fetchIndexAndFindMissingBlocks(new, since: old, isDraft: isDraft, over: link)
        } catch let damage
            as PagedIndex.CorruptionError
        {
            do {
                try old.forEachNode { _, _ in }
                throw CommandError(damage)
            } catch is PagedIndex.CorruptionError {
                // The index of the stored snapshot is damaged, so that snapshot is unusable. Start over as if this were the first
                // transfer, and treat the stored files as leftovers of an interrupted attempt.
                unlink(indexFile)
                try DiskSpace.syncFile(store.directory)
                try OpenSnapshotFile(unfinishedFile, O_WRONLY).resize(1)
                old = emptyIndex
                wanted = try fetchIndexAndFindMissingBlocks(new, since: old, isDraft: isDraft, over: link)
            }
        }
        let journal = try OpenSnapshotFile(journalFile, O_WRONLY | O_CREAT | O_TRUNC)
        var end = 0
        let asked = wanted.filter { !$0.blocks.isEmpty }
        if isPaged {
            try link.send(HostMessage.expecting(bytes: UInt64(asked.reduce(0) { $0 + $1.bytes })).encoded())
        }
        // A sender of release 0.2.0 responds to exactly one request, so ask such a sender for all files at once.
        let step = isPaged ? SnapshotCopyReceiver.requestMaximum : max(1, asked.count)
        for start in stride(from: 0, to: max(asked.count, isPaged ? 0 : 1), by: step) {
            let files = asked[start...].prefix(step)
            try link.send(HostMessage.blocks(files.map { [$0.id] + $0.blocks.map { UInt64($0) } }).encoded())
            for file in files {
                try receiveBlocks(
                    file, of: new, isDraft: isDraft, journal: journal, journalLength: &end, over: link)
            }
        }
        guard !isDraft else { return }
        // Preallocate the blocks where the file system supports that, to keep the journal replay from running out of space midway.
        for file in wanted where !file.isNew {
            let node = try new.node(file.id)?.node
            let target = try? OpenSnapshotFile(
                SnapshotStore.contentFilePath(ofNode: file.id, in: store.directory), O_WRONLY)
            for block in file.blocks {
                try target?.preallocate(node?.length(of: block) ?? 0, at: block * SnapshotIndex.blockBytes)
            }
        }
        try syncNewPagesAndFiles(
            index: new, since: old, files: wanted.filter(\.isNew).map(\.id), otherPaths: [journalFile])
        try willCommit()
        try KeyFiles.writeAtomically(nextFile, new.root.encoded())
        try replayJournal()
        unlink(unfinishedFile)
    }

    /// Fetches the missing pages of the new snapshot's index, and returns the file blocks that the store lacks. For the
    /// inconsistent first pass of a move (`isDraft`), returns only the blocks of new files.
    private func fetchIndexAndFindMissingBlocks(
        _ new: PagedIndex, since old: PagedIndex, isDraft: Bool, over link: some SnapshotTransferConnection
    )
        throws
        -> [RequestedFile]
    {
        try fetchMissingIndexPages(new.groupReferences(notIn: old), into: new, link)
        try fetchMissingIndexPages(new.groupAndPageReferences(notIn: old).pages, into: new, link)
        for id in new.root.volumes.values {
            guard let type = try new.node(id)?.node.type, type == S_IFDIR || type == S_IFREG else {
                throw HostMessage.unexpected
            }
        }
        if FileStatus(unfinishedFile)?.size != 0 { try removeFilesAndPages(notReferencedBy: [old, new]) }
        var wanted: [RequestedFile] = []
        var bytes = 0
        var owners = try HighestSnapshotOwnerIDs(cachedIn: store.directory, of: old)
        try new.forEachChange(since: old) { id, former, node in
            if let node { owners.raiseToCoverOwners(of: node) }
            guard let node, node.isFile, case let isNew = former?.isFile != true, isNew || !isDraft else {
                return
            }
            let blocks = node.changedBlocks(since: isNew ? try createOrResumeFile(id, node) : former)
            let size = blocks.reduce(0) { $0 + node.length(of: $1) }
            if isNew || !blocks.isEmpty {
                wanted.append(RequestedFile(id: id, blocks: blocks, bytes: size, isNew: isNew))
            }
            // Count the changed blocks of an existing file twice, because they may need space in both the journal and the file.
            bytes += size * (isNew ? 1 : 2)
        }
        try DiskSpace.requireSpace(bytes + 1, at: store.directory)
        try owners.requireAssignable(for: new, in: store.directory)
        return wanted
    }

    private func fetchMissingIndexPages(
        _ references: [IndexPage.KeyValueRow], into index: PagedIndex, _ link: some SnapshotTransferConnection
    )
        throws
    {
        let hashes = references.map(\.value).filter { (try? index.readPage(withHash: $0)) == nil }
        for start in stride(from: 0, to: hashes.count, by: SnapshotCopyReceiver.requestMaximum) {
            let asked = Array(hashes[start...].prefix(SnapshotCopyReceiver.requestMaximum))
            try link.send(HostMessage.pages(asked).encoded())
            for hash in asked {
                let page = try link.receive(atMost: HostMessage.bytesMaximum)
                guard PagedIndex.hash(page) == hash else {
                    throw SnapshotCopyReceiver.hashMismatchError("page of the index")
                }
                try DiskSpace.requireSpace(page.count, at: store.directory)
                try index.writePage(page, withHash: hash)
            }
        }
    }

    private static func hashMismatchError(_ subject: String) -> CommandError {
        CommandError("a \(subject) doesn't match its hash", fix: "check the disk of the volume's host")
    }

    /// Receives and verifies the requested blocks of one file, and writes them to the file if it is new, or else to the journal.
    ///
    /// - Parameter end: the current length of the journal.
    private func receiveBlocks(
        _ wanted: RequestedFile, of index: PagedIndex, isDraft: Bool, journal: OpenSnapshotFile,
        journalLength end: inout Int,
        over link: some SnapshotTransferConnection
    ) throws {
        guard let node = try index.node(wanted.id)?.node else { throw HostMessage.unexpected }
        let path = SnapshotStore.contentFilePath(ofNode: wanted.id, in: store.directory)
        let file = wanted.isNew ? try OpenSnapshotFile(path, O_WRONLY) : journal
        for block in wanted.blocks {
            let content = try link.receive(atMost: SnapshotIndex.blockBytes)
            // Skip the hash check in the inconsistent first pass of a move (`isDraft`), because the files change while they are
            // sent. The next transfer hashes the received files before it reuses them.
            guard content.count == node.length(of: block),
                isDraft || content.withUnsafeBytes(SnapshotIndex.hash)[...] == node.hash(of: block)
            else { throw SnapshotCopyReceiver.hashMismatchError("block") }
            try file.write(content, at: wanted.isNew ? block * SnapshotIndex.blockBytes : end)
            if !wanted.isNew { end += content.count }
        }
    }

    /// Creates a new file, or reuses the part that an earlier transfer has written.
    ///
    /// - Returns: a node that describes the file's current contents.
    private func createOrResumeFile(_ id: UInt64, _ wanted: SnapshotIndex.SnapshotInode) throws
        -> SnapshotIndex.SnapshotInode
    {
        let path = SnapshotStore.contentFilePath(ofNode: id, in: store.directory)
        var node = wanted
        node.size = (FileStatus(path)?.size ?? 0) > 0 ? wanted.size : 0
        let file = try OpenSnapshotFile(path, O_RDWR | O_CREAT)
        try file.resize(node.size)
        node.content = try (0..<node.blocks).flatMap { block in
            try file.read(node.length(of: block), at: block * SnapshotIndex.blockBytes).withUnsafeBytes(
                SnapshotIndex.hash)
        }
        return node
    }

    // MARK: Committing

    /// Completes a committed update by replaying its journal. Idempotent, so it can be repeated after a crash at any point.
    func replayJournal() throws {
        guard FileStatus(nextFile) != nil else { return }
        let new = try loadIndex(at: nextFile)
        guard !new.root.volumes.isEmpty else {
            throw CommandError("\(nextFile) is damaged", fix: "remove its directory")
        }
        let old = try loadIndex(at: indexFile)
        let journal = try OpenSnapshotFile(journalFile, O_RDONLY)
        var offset = 0
        var changed: [UInt64] = []
        var gone: [UInt64] = []
        try new.forEachChange(since: old) { id, before, node in
            let former = before?.isFile == true ? before : nil
            guard let node, node.isFile else {
                if former != nil { gone.append(id) }
                return
            }
            let blocks = former == nil ? [] : node.changedBlocks(since: former)
            let path = SnapshotStore.contentFilePath(ofNode: id, in: store.directory)
            guard !blocks.isEmpty || (former?.size ?? FileStatus(path)?.size) != node.size else { return }
            let file = try OpenSnapshotFile(path, O_WRONLY)
            try file.resize(node.size)
            for block in blocks {
                let length = node.length(of: block)
                try file.write(try journal.read(length, at: offset), at: block * SnapshotIndex.blockBytes)
                offset += length
            }
            changed.append(id)
        }
        try syncNewPagesAndFiles(index: emptyIndex, since: emptyIndex, files: changed, otherPaths: [])
        let replaced = try old.groupAndPageReferences(notIn: new)
        guard DurableFileOperations.rename(nextFile, to: indexFile) else {
            throw DiskSpace.writeError(indexFile)
        }
        unlink(journalFile)
        for id in gone { unlink(SnapshotStore.contentFilePath(ofNode: id, in: store.directory)) }
        for reference in replaced.groups + replaced.pages { unlink(old.pagePath(forHash: reference.value)) }
    }

    private func syncNewPagesAndFiles(
        index new: PagedIndex, since old: PagedIndex, files: [UInt64], otherPaths others: [String]
    )
        throws
    {
        let added = try new.groupAndPageReferences(notIn: old)
        let pages = (added.groups + added.pages).map { new.pagePath(forHash: $0.value) }
        guard files.count + pages.count <= 256 else { return try DiskSpace.syncFileSystem(store.directory) }
        let directories = pages.isEmpty ? [] : [store.directory + "/pages", store.directory + "/files"]
        for path in files.map({ SnapshotStore.contentFilePath(ofNode: $0, in: store.directory) }) + pages
            + others + directories
        {
            try DiskSpace.syncFile(path)
        }
    }

    /// Removes the stored content files and index pages that none of the snapshot indexes in `indexes` refers to.
    private func removeFilesAndPages(notReferencedBy indexes: [PagedIndex]) throws {
        var files: Set<UInt64> = []
        var pages: Set<String> = []
        for index in indexes {
            try index.forEachNode { id, named in if named.node.isFile { files.insert(id) } }
            let all = try index.groupAndPageReferences(notIn: emptyIndex)
            pages.formUnion((all.groups + all.pages).map(\.value.hex))
        }
        SnapshotStore.removeContentFiles(store.directory, keeping: files.contains)
        for name in FileBytes.entryNames(inDirectory: store.directory + "/pages") where !pages.contains(name)
        {
            unlink("\(store.directory)/pages/\(name)")
        }
    }
}
