// The content of a simulated volume: one file with a list of numbered writes.

import Glibc
import Placement

/// The file starts with a word that names its volume, so that it is recognized in a snapshot's store, too. Each further word is the
/// number of a write plus 1, and a zero ends the list.
struct WriteLog: RandomAccessCollection {
    static let fileName: String = "writes"
    private static let magic: UInt32 = 0xda7a_0000

    private let bytes: [UInt8]
    /// The volume's position in `DomainScenario.volumes`.
    private(set) var volume: Int = 0
    let startIndex: Int = 0
    private(set) var endIndex: Int = 0

    /// Nil for any other file.
    init?(_ file: Inode) {
        bytes = file.current.content
        guard bytes.count >= 4, word(0) & ~0xff == WriteLog.magic else { return nil }
        (volume, endIndex) = (Int(word(0) & 0xff), bytes.count / 4 - 1)
        while endIndex > 0, word(endIndex) == 0 { endIndex -= 1 }
    }

    /// Nil if the directory is missing or empty.
    init?(in directory: Inode?) {
        guard let file = directory?[WriteLog.fileName] else { return nil }
        self.init(file)
    }

    subscript(index: Int) -> Int { Int(word(index + 1)) - 1 }

    private func word(_ index: Int) -> UInt32 {
        bytes.withUnsafeBytes { $0.loadUnaligned(fromByteOffset: 4 * index, as: UInt32.self) }
    }

    /// Whether this content has the other one's write at that index. A write has one past, so it stands for all earlier ones.
    func has(_ index: Int, of other: WriteLog) -> Bool { count > index && self[index] == other[index] }

    fileprivate static func bytes(of word: UInt32) -> [UInt8] { withUnsafeBytes(of: word) { Array($0) } }

    fileprivate static func header(of volume: Int) -> [UInt8] { bytes(of: magic + UInt32(volume)) }
}

extension DomainWorld {
    func append(_ write: Int, to volume: String, at place: DiskPlace) {
        let file: Inode = place.inode[WriteLog.fileName] ?? makeInode(S_IFREG | 0o600)
        if place.inode[WriteLog.fileName] == nil {
            place.disk.apply([(place.inode, WriteLog.fileName, file)], at: readWallClock())
        }
        if file.current.content.isEmpty { file.current.content = WriteLog.header(of: position(of: volume)) }
        file.current.content += WriteLog.bytes(of: UInt32(write + 1))
        file.touch(at: readWallClock())
    }

    func position(of volume: String) -> Int { volumes.firstIndex(of: volume) ?? 0 }

    func wording(of volume: String, on host: DomainMachine) -> String {
        "\(volume) up to \(WriteLog(in: host.directory(of: volume))?.last.map { "\($0)" } ?? "nothing")"
    }

    /// The volume's content in the host's committed copies.
    func copies(of volume: String, on host: DomainMachine) -> [WriteLog] {
        guard !host.copyRecords(of: [volume]).isEmpty else { return [] }
        return host.volumes.inode.stores.filter { $0["index"] != nil && $0["offer"] == nil }.flatMap {
            store in
            // The files of a transfer are younger than its note.
            let limit: UInt64 = store["unfinished"]?.number ?? .max
            return (store["files"]?.current.entries.values.filter { $0.number < limit } ?? []).compactMap(
                WriteLog.init)
        }.filter { $0.volume == position(of: volume) }
    }
}

extension DomainMachine {
    func directory(of volume: String) -> Inode? { place(of: volume)?.inode }

    /// The volume of a bind may be a link to the user's directory.
    func place(of volume: String) -> DiskPlace? {
        guard let entry = volumes.inode["shop"]?[String(volume.dropFirst(5))] else { return nil }
        guard let target = entry.linkTarget else { return DiskPlace(disk: volumes.disk, inode: entry) }
        return target.split(separator: "/").reduce(root.inode as Inode?) { $0?[String($1)] }.map {
            DiskPlace(disk: root.disk, inode: $0)
        }
    }

    /// Everything from which a person could get writes back: volumes, versions that are set aside, and copies.
    /// The files of a transfer that hasn't been committed may be overwritten.
    var instances: [(log: WriteLog, isCommitted: Bool)] {
        var found: [(log: WriteLog, isCommitted: Bool)] = []
        root.inode["shop"]?.walk { if let log = WriteLog($0) { found.append((log, true)) } }
        for top in allVolumes {
            top["shop"]?.walk { if let log = WriteLog($0) { found.append((log, true)) } }
            for store in top.stores {
                let transfer: UInt64 = store["next"] != nil ? .max : store["unfinished"]?.number ?? .max
                let limit: UInt64 = top.isLeftOver(store) ? 0 : transfer
                // A store's journal has the blocks of several files.
                for case let directory? in [store["files"], store["tree"]] {
                    directory.walk { if let log = WriteLog($0) { found.append((log, $0.number < limit)) } }
                }
            }
        }
        return found
    }
}

extension Inode {
    /// Whether a store of this directory of volumes has outlasted its adoption, whose last step is its removal.
    fileprivate func isLeftOver(_ store: Inode) -> Bool {
        let name: String = self[".snapshots"]?.current.entries.first { $0.value === store }?.key ?? ""
        let copy: String = "copy-" + name.dropFirst("taken-".count)
        // A record beside a copy's store belongs to a later copy.
        return name.hasPrefix("taken-")
            && (self[".records"]?[copy] == nil || self[".snapshots"]?[copy]?["index"] != nil)
    }

    /// The copies of other hosts' volumes, in a directory of volumes.
    fileprivate var stores: [Inode] {
        self[".snapshots"]?.current.entries.filter { $0.key.hasPrefix("copy-") || $0.key.hasPrefix("taken-") }
            .map(\.value) ?? []
    }
}
