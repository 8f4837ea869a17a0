// A page of a host's journal, as it lies on a disk and in the domain's store.

import Identity
import Primitives
import Workloads

package struct HistoryPage: Hashable, Sendable {
    package static let keyPrefix = "history:"

    package private(set) var entries: [HistoryEntry]
    /// Identifies the runner process that shared it.
    package private(set) var writer: UInt64 = 0
    /// A hash of the keys for which it is sealed.
    package private(set) var readers: UInt64 = 0
    /// The outputs of its entries; empty where they stand in the entries, or there are none.
    private var sealed: [UInt8] = []

    package init(_ entries: [HistoryEntry]) { self.entries = entries }

    /// Whether it has outputs that weren't opened.
    package var isSealed: Bool { !sealed.isEmpty }

    package static func key(of host: String, _ number: Int) -> String { "\(keyPrefix)\(host)/\(number)" }

    /// Nil for a key that names no page. Any host can write keys, and they become names of files.
    package static func place(of key: String) -> (host: String, number: Int)? {
        let parts = key.dropFirst(keyPrefix.count).split(separator: "/", omittingEmptySubsequences: false)
        guard key.hasPrefix(keyPrefix), parts.count == 2, WorkloadName.isLabel(String(parts[0])),
            let number = Int(parts[1]), (0..<Limits.historyPagesMaximum).contains(number)
        else { return nil }
        return (String(parts[0]), number)
    }

    package static func hash(of readers: [X25519PublicKey]) -> UInt64 {
        CBOR.byteStrings(readers.map(\.bytes)).shortHash >> 2
    }

    package var withoutOutputs: [HistoryEntry] {
        entries.map { entry in
            var entry = entry
            entry.output = ""
            return entry
        }
    }

    /// The page as other hosts get it.
    package func shared(by writer: UInt64, for readers: [X25519PublicKey], seed: [UInt8]) -> HistoryPage {
        var page = HistoryPage(withoutOutputs)
        (page.writer, page.readers) = (writer, HistoryPage.hash(of: readers))
        if page.entries != entries {
            let outputs = CBOR.texts(entries.map(\.output)).encoded()
            page.sealed = Sealer(seed: seed).seal(outputs, for: readers)
        }
        return page
    }

    /// Gives the entries their outputs back, where it is sealed for this reader.
    package mutating func open(by reader: SealKey?) {
        guard isSealed, let bytes = reader?.open(sealed),
            let outputs = try? CBOR(canonical: bytes).asArray ?? [], outputs.count >= entries.count
        else { return }
        for index in entries.indices { entries[index].output = outputs[index].asText ?? "" }
        sealed = []
    }

    package func encoded() -> [UInt8] {
        CBOR.array([.array(entries.map(\.item)), .unsigned(writer), .unsigned(readers), .bytes(sealed)])
            .encoded()
    }

    package init?(canonical bytes: [UInt8]) {
        guard bytes.count <= Limits.sharedPageBytesMaximum,
            let fields = try? CBORFields(array: CBOR(canonical: bytes), atLeast: 4)
        else { return nil }
        entries = fields.understood(0, as: HistoryEntry.init)
        guard entries.count == fields[0]?.asArray?.count ?? 0 else { return nil }
        writer = fields[1]?.asCounter ?? 0
        readers = fields[2]?.asCounter ?? 0
        sealed = fields[3]?.asBytes ?? []
    }
}

extension Limits {
    /// A page with its seal, which takes 66 bytes for each manager.
    package static let sharedPageBytesMaximum = 16 << 10
}
