// Brings a snapshot of another host into a store. The store is whole at every moment, as the older snapshot or as the newer one.
//
// Theory of operation
//
//   Pages and files that the older snapshot lacks are written where they belong, and a transfer that broke off goes on with
//   them. Changed blocks of all other files go into a journal. Once everything is on the disk, the new root is put beside the
//   old one as `next`; from then on the journal is replayed, after a crash too, and `next` takes the old root's place.
//
//   All steps follow the pages that differ. Only the file `unfinished`, which a transfer leaves when it breaks off, makes the
//   next one look at the whole store.

import AgentLogic
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO

struct CopyReceiver {
    private struct WantedFile {
        let id: UInt64
        let blocks: [Int]
        let bytes: Int
        let isNew: Bool
    }

    /// The most pages or files that one request names.
    private static let requestMaximum = 4_096

    private let store: SnapshotStore
    private let volumes: [String]

    private var indexFile: String { store.directory + "/index" }
    private var nextFile: String { store.directory + "/next" }
    private var journalFile: String { store.directory + "/journal" }
    private var unfinishedFile: String { store.directory + "/unfinished" }
    private var empty: PagedIndex { PagedIndex(in: store.directory) }

    /// - Parameter volumes: as `NAMESPACE/NAME`.
    init(of volumes: [String], in store: SnapshotStore) {
        self.volumes = volumes
        self.store = store
    }

    /// Answers an offer, and returns once the store holds the snapshot with this digest.
    ///
    /// - Parameter willCommit: called once all has arrived, while the store still holds the older snapshot.
    func receive(_ digest: [UInt8], over link: some SnapshotLink, willCommit: () throws -> Void = {}) throws {
        try replay()
        let held = try? FileContent.read(indexFile, atMost: HostMessage.bytesMaximum)
        guard held.map({ BLAKE2b.hash($0) }) != digest else { return }
        try link.send(HostMessage.morePages.encoded())
        let bytes = try link.receive(atMost: HostMessage.bytesMaximum)
        let new: PagedIndex
        var isDraft = false
        var isPaged = false
        // 0.2.0 sends its whole index, an array of arrays.
        if bytes.count > 1, bytes[1] >> 5 == 4 {
            let whole = try SnapshotIndex(canonical: bytes)
            try begin(with: whole.volumes)
            try DiskSpace.need(2 * bytes.count, at: store.directory)
            new = try PagedIndex(whole, in: store.directory)
        } else if case .root(let root, let draft) = try HostMessage(canonical: bytes) {
            new = PagedIndex(try IndexRoot(canonical: root), in: store.directory)
            guard new.digest == digest else { throw HostMessage.unexpected }
            try begin(with: Array(new.root.volumes.keys))
            (isDraft, isPaged) = (draft, true)
        } else {
            throw HostMessage.unexpected
        }
        try update(to: new, isPaged: isPaged, isDraft: isDraft, over: link, willCommit)
        guard isDraft else { return }
        try link.send(HostMessage.done.encoded())
        // No caller may record a draft as the copy.
        throw CommandError(
            "the volume's copy is incomplete: only the first pass of its move was received",
            fix: "finish the move")
    }

    /// Throws if the snapshot that the store holds can't be unpacked on this host.
    func requireOwners() throws {
        try replay()
        let held: PagedIndex = try index(indexFile)
        try SnapshotOwners(cachedIn: store.directory, of: held).require(for: held, in: store.directory)
    }

    /// Notes that a transfer is under way. The note has a byte where an earlier one may have left files behind.
    private func begin(with names: [String]) throws {
        guard names.sorted() == volumes.map({ String($0.split(separator: "/").last ?? "") }).sorted() else {
            throw HostMessage.unexpected
        }
        try store.make()
        let isClean = try !index(indexFile).root.volumes.isEmpty && FileStatus(unfinishedFile) == nil
        try CopiedFile(unfinishedFile, O_WRONLY | O_CREAT).resize(isClean ? 0 : 1)
    }

    /// Empty where the file is missing or damaged. An index of 0.2.0 is turned into pages first.
    private func index(_ path: String) throws -> PagedIndex {
        guard FileStatus(path) != nil else { return empty }
        let bytes = try FileContent.read(path, atMost: HostMessage.bytesMaximum)
        if IndexRoot.isRoot(bytes) {
            return PagedIndex((try? IndexRoot(canonical: bytes)) ?? IndexRoot(), in: store.directory)
        }
        guard let whole = try? SnapshotIndex(canonical: bytes) else { return empty }
        try store.make()
        _ = try CopiedFile(unfinishedFile, O_WRONLY | O_CREAT)
        let paged = try PagedIndex(whole, in: store.directory)
        try sync(pages: paged, since: empty, files: [], and: [])
        try KeyFiles.replace(path, paged.root.encoded())
        return paged
    }

    // MARK: Updating

    private func update(
        to new: PagedIndex, isPaged: Bool, isDraft: Bool, over link: some SnapshotLink,
        _ willCommit: () throws -> Void
    ) throws {
        var old = try index(indexFile)
        defer {
            // The new files are worth keeping after a cut, but not on a disk that has filled up meanwhile.
            if FileStatus(nextFile) == nil, FileStatus(unfinishedFile) != nil,
                (try? DiskSpace.need(1, at: store.directory)) == nil
            {
                try? sweep(keeping: [index(indexFile)])
            }
            // The journal goes last, since its room would hide that the disk is full.
            if FileStatus(nextFile) == nil { unlink(journalFile) }
        }
        let wanted: [WantedFile]
        do { wanted = try plan(new, since: old, isDraft: isDraft, link) } catch let damage
            as PagedIndex.Damaged
        {
            do {
                try old.forEachNode { _, _ in }
                throw CommandError(damage)
            } catch is PagedIndex.Damaged {
                // The copy can't be unpacked any more. Its files count as those of a first copy that broke off.
                unlink(indexFile)
                try DiskSpace.syncOne(store.directory)
                try CopiedFile(unfinishedFile, O_WRONLY).resize(1)
                old = empty
                wanted = try plan(new, since: old, isDraft: isDraft, link)
            }
        }
        let journal = try CopiedFile(journalFile, O_WRONLY | O_CREAT | O_TRUNC)
        var end = 0
        let asked = wanted.filter { !$0.blocks.isEmpty }
        if isPaged {
            try link.send(HostMessage.expecting(bytes: UInt64(asked.reduce(0) { $0 + $1.bytes })).encoded())
        }
        // 0.2.0 answers exactly one request.
        let step = isPaged ? CopyReceiver.requestMaximum : max(1, asked.count)
        for start in stride(from: 0, to: max(asked.count, isPaged ? 0 : 1), by: step) {
            let files = asked[start...].prefix(step)
            try link.send(HostMessage.blocks(files.map { [$0.id] + $0.blocks.map { UInt64($0) } }).encoded())
            for file in files { try take(file, of: new, isDraft: isDraft, journal, &end, link) }
        }
        guard !isDraft else { return }
        // The replay must not run out of room with half of the blocks in place.
        for file in wanted where !file.isNew {
            let node = try new.node(file.id)?.node
            let target = try? CopiedFile(SnapshotStore.file(file.id, in: store.directory), O_WRONLY)
            for block in file.blocks {
                try target?.reserve(node?.length(of: block) ?? 0, at: block * SnapshotIndex.blockBytes)
            }
        }
        try sync(pages: new, since: old, files: wanted.filter(\.isNew).map(\.id), and: [journalFile])
        try willCommit()
        try KeyFiles.replace(nextFile, new.root.encoded())
        try replay()
        unlink(unfinishedFile)
    }

    /// Gets the new pages, and lists the blocks that the store lacks. A draft brings only those of new files.
    private func plan(_ new: PagedIndex, since old: PagedIndex, isDraft: Bool, _ link: some SnapshotLink)
        throws
        -> [WantedFile]
    {
        try fetch(new.groups(notIn: old), into: new, link)
        try fetch(new.references(notIn: old).pages, into: new, link)
        for id in new.root.volumes.values {
            guard let type = try new.node(id)?.node.type, type == S_IFDIR || type == S_IFREG else {
                throw HostMessage.unexpected
            }
        }
        if FileStatus(unfinishedFile)?.size != 0 { try sweep(keeping: [old, new]) }
        var wanted: [WantedFile] = []
        var bytes = 0
        var owners = try SnapshotOwners(cachedIn: store.directory, of: old)
        try new.forEachChange(since: old) { id, former, node in
            if let node { owners.add(node) }
            guard let node, node.isFile, case let isNew = former?.isFile != true, isNew || !isDraft else {
                return
            }
            let blocks = node.changedBlocks(since: isNew ? try resume(id, node) : former)
            let size = blocks.reduce(0) { $0 + node.length(of: $1) }
            if isNew || !blocks.isEmpty {
                wanted.append(WantedFile(id: id, blocks: blocks, bytes: size, isNew: isNew))
            }
            // A journal's block may need room once more in its file.
            bytes += size * (isNew ? 1 : 2)
        }
        try DiskSpace.need(bytes + 1, at: store.directory)
        try owners.require(for: new, in: store.directory)
        return wanted
    }

    private func fetch(_ references: [IndexPage.Row], into index: PagedIndex, _ link: some SnapshotLink)
        throws
    {
        let hashes = references.map(\.value).filter { (try? index.bytes(of: $0)) == nil }
        for start in stride(from: 0, to: hashes.count, by: CopyReceiver.requestMaximum) {
            let asked = Array(hashes[start...].prefix(CopyReceiver.requestMaximum))
            try link.send(HostMessage.pages(asked).encoded())
            for hash in asked {
                let page = try link.receive(atMost: HostMessage.bytesMaximum)
                guard PagedIndex.hash(page) == hash else { throw CopyReceiver.mismatch("page of the index") }
                try DiskSpace.need(page.count, at: store.directory)
                try index.store(page, as: hash)
            }
        }
    }

    private static func mismatch(_ subject: String) -> CommandError {
        CommandError("a \(subject) doesn't match its hash", fix: "check the disk of the volume's host")
    }

    /// - Parameter end: the length of the journal.
    private func take(
        _ wanted: WantedFile, of index: PagedIndex, isDraft: Bool, _ journal: CopiedFile, _ end: inout Int,
        _ link: some SnapshotLink
    ) throws {
        guard let node = try index.node(wanted.id)?.node else { throw HostMessage.unexpected }
        let path = SnapshotStore.file(wanted.id, in: store.directory)
        let file = wanted.isNew ? try CopiedFile(path, O_WRONLY) : journal
        for block in wanted.blocks {
            let content = try link.receive(atMost: SnapshotIndex.blockBytes)
            // A draft's files change while they are sent. `resume` hashes them for the next transfer.
            guard content.count == node.length(of: block),
                isDraft || content.withUnsafeBytes(SnapshotIndex.hash)[...] == node.hash(of: block)
            else { throw CopyReceiver.mismatch("block") }
            try file.write(content, at: wanted.isNew ? block * SnapshotIndex.blockBytes : end)
            if !wanted.isNew { end += content.count }
        }
    }

    /// Makes a new file, or keeps what an earlier transfer has brought of it.
    ///
    /// - Returns: that file as it is now.
    private func resume(_ id: UInt64, _ wanted: SnapshotIndex.Node) throws -> SnapshotIndex.Node {
        let path = SnapshotStore.file(id, in: store.directory)
        var node = wanted
        node.size = (FileStatus(path)?.size ?? 0) > 0 ? wanted.size : 0
        let file = try CopiedFile(path, O_RDWR | O_CREAT)
        try file.resize(node.size)
        node.content = try (0..<node.blocks).flatMap { block in
            try file.read(node.length(of: block), at: block * SnapshotIndex.blockBytes).withUnsafeBytes(
                SnapshotIndex.hash)
        }
        return node
    }

    // MARK: Committing

    /// Finishes an update that is on the disk. It may be done again at any point.
    func replay() throws {
        guard FileStatus(nextFile) != nil else { return }
        let new = try index(nextFile)
        guard !new.root.volumes.isEmpty else {
            throw CommandError("\(nextFile) is damaged", fix: "remove its directory")
        }
        let old = try index(indexFile)
        let journal = try CopiedFile(journalFile, O_RDONLY)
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
            let path = SnapshotStore.file(id, in: store.directory)
            guard !blocks.isEmpty || (former?.size ?? FileStatus(path)?.size) != node.size else { return }
            let file = try CopiedFile(path, O_WRONLY)
            try file.resize(node.size)
            for block in blocks {
                let length = node.length(of: block)
                try file.write(try journal.read(length, at: offset), at: block * SnapshotIndex.blockBytes)
                offset += length
            }
            changed.append(id)
        }
        try sync(pages: empty, since: empty, files: changed, and: [])
        let replaced = try old.references(notIn: new)
        guard Durable.rename(nextFile, to: indexFile) else { throw DiskSpace.failure(indexFile) }
        unlink(journalFile)
        for id in gone { unlink(SnapshotStore.file(id, in: store.directory)) }
        for reference in replaced.groups + replaced.pages { unlink(old.path(of: reference.value)) }
    }

    private func sync(pages new: PagedIndex, since old: PagedIndex, files: [UInt64], and others: [String])
        throws
    {
        let added = try new.references(notIn: old)
        let pages = (added.groups + added.pages).map { new.path(of: $0.value) }
        guard files.count + pages.count <= 256 else { return try DiskSpace.sync(store.directory) }
        let directories = pages.isEmpty ? [] : [store.directory + "/pages", store.directory + "/files"]
        for path in files.map({ SnapshotStore.file($0, in: store.directory) }) + pages + others + directories
        {
            try DiskSpace.syncOne(path)
        }
    }

    /// Removes the files and pages that none of these indexes names.
    private func sweep(keeping indexes: [PagedIndex]) throws {
        var files: Set<UInt64> = []
        var pages: Set<String> = []
        for index in indexes {
            try index.forEachNode { id, named in if named.node.isFile { files.insert(id) } }
            let all = try index.references(notIn: empty)
            pages.formUnion((all.groups + all.pages).map(\.value.hex))
        }
        SnapshotStore.sweep(store.directory, keeping: files.contains)
        for name in FileBytes.names(in: store.directory + "/pages") where !pages.contains(name) {
            unlink("\(store.directory)/pages/\(name)")
        }
    }
}
