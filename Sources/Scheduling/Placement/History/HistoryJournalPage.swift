// A page of a host's history journal, as stored on disk and in the domain's store.

import Identity
import Primitives
import Workloads

package struct HistoryJournalPage: Hashable, Sendable {
    package static let keyPrefix = "history:"

    package private(set) var entries: [HistoryEntry]
    /// The ID of the runner process that published this page of history entries to the other hosts.
    package private(set) var writer: UInt64 = 0
    /// A hash of the public keys of the hosts that can decrypt the program output in this page's entries.
    package private(set) var readers: UInt64 = 0
    /// The encrypted outputs of the entries. Empty if the outputs are in the entries themselves, or there are none.
    private var sealed: [UInt8] = []

    package init(_ entries: [HistoryEntry]) { self.entries = entries }

    /// Whether the program output in this page's entries is still encrypted.
    package var isSealed: Bool { !sealed.isEmpty }

    package static func storeKey(host: String, page number: Int) -> String { "\(keyPrefix)\(host)/\(number)" }

    /// Parses a store key into a host and page number, or returns nil. The key is validated because any host can write keys, and
    /// they become file names.
    package static func hostAndPageNumber(fromKey key: String) -> (host: String, number: Int)? {
        let parts = key.dropFirst(keyPrefix.count).split(separator: "/", omittingEmptySubsequences: false)
        guard key.hasPrefix(keyPrefix), parts.count == 2, WorkloadName.isDNSLabel(String(parts[0])),
            let number = Int(parts[1]), (0..<Limits.historyPagesMaximum).contains(number)
        else { return nil }
        return (String(parts[0]), number)
    }

    package static func hash(ofReaderKeys readers: [X25519PublicKey]) -> UInt64 {
        CBOR.byteStrings(readers.map(\.bytes)).shortHash >> 2
    }

    package var withoutOutputs: [HistoryEntry] {
        entries.map { entry in
            var entry = entry
            entry.output = ""
            return entry
        }
    }

    /// Returns the page as it is published to other hosts, with its outputs encrypted for `readers`.
    package func encryptedForPublishing(by writer: UInt64, for readers: [X25519PublicKey], seed: [UInt8])
        -> HistoryJournalPage
    {
        var page = HistoryJournalPage(withoutOutputs)
        (page.writer, page.readers) = (writer, HistoryJournalPage.hash(ofReaderKeys: readers))
        if page.entries != entries {
            let outputs = CBOR.texts(entries.map(\.output)).encoded()
            page.sealed = MultiRecipientEncryptor(seed: seed).seal(outputs, for: readers)
        }
        return page
    }

    /// Decrypts the outputs back into the entries, if the page is encrypted for `reader`.
    package mutating func decryptEntryOutputs(with reader: SealedDataDecryptionKey?) {
        guard isSealed, let bytes = reader?.decrypt(sealed),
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
        entries = fields.arrayElementsSkippingInvalid(0, as: HistoryEntry.init)
        guard entries.count == fields[0]?.asArray?.count ?? 0 else { return nil }
        writer = fields[1]?.asCounter ?? 0
        readers = fields[2]?.asCounter ?? 0
        sealed = fields[3]?.asBytes ?? []
    }
}

extension Limits {
    /// The maximum size of a history page that is shared with other hosts. The size includes 66 bytes of encryption overhead for
    /// each manager host.
    package static let sharedPageBytesMaximum = 16 << 10
}
