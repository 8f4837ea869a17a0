// Reading of data in which a part that isn't understood is passed over.

import Primitives

extension CBOR {
    var asText: String? { if case .text(let text) = self { text } else { nil } }
    var asNumber: UInt64? { if case .unsigned(let number) = self, number < 1 << 62 { number } else { nil } }
    var asBytes: [UInt8]? { if case .bytes(let bytes) = self { bytes } else { nil } }
    /// Empty for anything but an array.
    var elements: [CBOR] { if case .array(let items) = self { items } else { [] } }

    /// The members of a map whose keys are texts.
    var members: [String: CBOR] {
        guard case .map(let pairs) = self else { return [:] }
        return Dictionary(pairs.compactMap { pair in pair.key.asText.map { ($0, pair.value) } }) { $1 }
    }

    static func texts(_ texts: [String]) -> CBOR { .array(texts.map { .text($0) }) }
    static func members(_ members: [String: CBOR]) -> CBOR { .map(members.map { Pair(.text($0), $1) }) }

    /// The elements of an encoded array; nil where it has fewer.
    static func elements(of bytes: [UInt8], atLeast count: Int) -> [CBOR]? {
        guard let items = (try? CBOR(canonical: bytes))?.elements, items.count >= count else { return nil }
        return items
    }
}

extension WallTime {
    var item: CBOR { .unsigned(UInt64(clamping: milliseconds)) }

    init?(_ item: CBOR) {
        guard let number = item.asNumber, number < 1 << 47 else { return nil }
        self.init(milliseconds: Int64(number))
    }
}
