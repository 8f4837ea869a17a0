// The header of an entry in a tar stream, in the ustar, pax and GNU formats.

package struct TarFormatError: Error, Equatable {
    package let reason: String

    package init(reason: String) { self.reason = reason }
}

package struct TarHeader {
    package enum Kind { case file, hardLink, link, device, directory, pipe }

    /// The values with which extension headers override the next entry's header.
    package struct ExtensionOverrides {
        fileprivate var name: [UInt8]?
        fileprivate var target: [UInt8]?
        fileprivate var size: Int?

        package init() {}
    }

    package static let blockBytes: Int = 512
    package static let extensionBytesMaximum: Int = 1 << 20
    package static let end: [UInt8] = [UInt8](repeating: 0, count: 2 * blockBytes)

    private enum FieldRange {
        static let name: Range<Int> = 0..<100
        static let mode: Range<Int> = 100..<108
        static let owner: Range<Int> = 108..<116
        static let group: Range<Int> = 116..<124
        static let size: Range<Int> = 124..<136
        static let modified: Range<Int> = 136..<148
        static let checksum: Range<Int> = 148..<156
        static let type: Int = 156
        static let target: Range<Int> = 157..<257
        static let magic: Range<Int> = 257..<265
        static let deviceMajor: Range<Int> = 329..<337
        static let deviceMinor: Range<Int> = 337..<345
        static let prefix: Range<Int> = 345..<500
    }

    private static let damaged = TarFormatError(reason: "the stream is not a tar archive, or is damaged")

    private var block: [UInt8]
    package var name: [UInt8]
    package var target: [UInt8]
    package var mode: Int
    package private(set) var size: Int

    /// Parses a header block. Returns nil for the block of zeros that ends a stream.
    ///
    /// - Parameter bytes: at least one block.
    package init?(_ bytes: [UInt8]) throws(TarFormatError) {
        let block: [UInt8] = Array(bytes.prefix(TarHeader.blockBytes))
        guard block.contains(where: { $0 != 0 }) else { return nil }
        guard try TarHeader.parseNumericField(block[FieldRange.checksum]) == TarHeader.checksum(of: block)
        else {
            throw TarHeader.damaged
        }
        func text(_ field: Range<Int>) -> [UInt8] { Array(block[field].prefix { $0 != 0 }) }
        let prefix: [UInt8] =
            block[FieldRange.magic].starts(with: "ustar\0".utf8) ? text(FieldRange.prefix) : []
        self.block = block
        name = (prefix.isEmpty ? [] : prefix + "/".utf8) + text(FieldRange.name)
        target = text(FieldRange.target)
        (mode, size) = (
            try TarHeader.parseNumericField(block[FieldRange.mode]) & 0o7777,
            try TarHeader.parseNumericField(block[FieldRange.size])
        )
    }

    /// Creates a header for writing.
    ///
    /// - Parameter type: the tar type flag, such as `0` for a regular file.
    package init(type: Unicode.Scalar, name: [UInt8], size: Int) {
        block = [UInt8](repeating: 0, count: TarHeader.blockBytes)
        block[FieldRange.type] = UInt8(ascii: type)
        (self.name, self.size, target, mode) = (name, size, [], 0)
    }

    package var owner: UInt32 {
        get { UInt32(clamping: self[FieldRange.owner]) }
        set { self[FieldRange.owner] = Int(newValue) }
    }

    package var group: UInt32 {
        get { UInt32(clamping: self[FieldRange.group]) }
        set { self[FieldRange.group] = Int(newValue) }
    }

    /// The modification time, in seconds since 1970.
    package var modified: Int {
        get { self[FieldRange.modified] }
        set { self[FieldRange.modified] = max(0, newValue) }
    }

    /// Sets the device's major and minor numbers from an `st_rdev` value.
    package mutating func setDevice(_ number: UInt64) {
        self[FieldRange.deviceMajor] = Int(number >> 8 & 0xFFF)
        self[FieldRange.deviceMinor] = Int(number & 0xFF | number >> 12 & 0xFFF00)
    }

    /// Accesses a numeric field. A value that is too large for octal digits uses GNU's binary form.
    private subscript(field: Range<Int>) -> Int {
        get { (try? TarHeader.parseNumericField(block[field])) ?? 0 }
        set {
            let places: [Int] = (0..<field.count - 1).reversed()
            let octal: [UInt8] = places.map { UInt8(ascii: "0") + UInt8(newValue >> (3 * $0) & 7) }
            let binary: [UInt8] = places.map { UInt8(truncatingIfNeeded: newValue >> (8 * $0)) }
            block.replaceSubrange(
                field, with: newValue < 1 << (3 * places.count) ? octal + [0] : [0x80] + binary)
        }
    }

    private var type: Unicode.Scalar { Unicode.Scalar(block[FieldRange.type]) }

    package var isExtension: Bool { "LKxg".unicodeScalars.contains(type) }

    /// The entry's kind; nil for sparse files and other unsupported types.
    package var kind: Kind? {
        switch type {
        case "0", "\0", "7": .file
        case "1": .hardLink
        case "2": .link
        case "3", "4": .device
        case "5": .directory
        case "6": .pipe
        default: nil
        }
    }

    package static func sizeRoundedToBlocks(_ size: Int) -> Int {
        (size + blockBytes - 1) / blockBytes * blockBytes
    }

    package mutating func apply(_ overrides: ExtensionOverrides) {
        (name, target) = (overrides.name ?? name, overrides.target ?? target)
        size = kind == .file ? overrides.size ?? size : 0
    }

    /// Returns the header in GNU format, preceded by extension headers for long names.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        for (type, text) in [(UInt8(ascii: "K"), target), (UInt8(ascii: "L"), name)] where text.count >= 100 {
            var long: TarHeader = self
            (long.name, long.target, long.size) = (Array("././@LongLink".utf8), [], text.count + 1)
            long.block[FieldRange.type] = type
            bytes += long.encodedBlock() + text
            bytes += [UInt8](repeating: 0, count: TarHeader.sizeRoundedToBlocks(long.size) - text.count)
        }
        return bytes + encodedBlock()
    }

    private func encodedBlock() -> [UInt8] {
        var numbered: TarHeader = self
        numbered[FieldRange.mode] = mode
        numbered[FieldRange.size] = size
        var bytes: [UInt8] = numbered.block
        func writeField(_ value: some Sequence<UInt8>, _ field: Range<Int>) {
            bytes.replaceSubrange(
                field, with: (Array(value) + [UInt8](repeating: 0, count: field.count)).prefix(field.count))
        }
        func octal(_ value: Int, digits: Int) -> [UInt8] {
            (0..<digits).reversed().map { UInt8(ascii: "0") + UInt8(value >> (3 * $0) & 7) }
        }
        writeField(name, FieldRange.name)
        writeField(target, FieldRange.target)
        writeField("ustar  ".utf8, FieldRange.magic)
        writeField([], FieldRange.prefix.lowerBound..<TarHeader.blockBytes)
        writeField(octal(TarHeader.checksum(of: bytes), digits: 6) + [0, 0x20], FieldRange.checksum)
        return bytes
    }

    private static func checksum(of block: [UInt8]) -> Int {
        block.indices.reduce(0) { $0 + (FieldRange.checksum.contains($1) ? 0x20 : Int(block[$1])) }
    }

    /// Parses a numeric field, which is either octal digits or GNU's binary form.
    private static func parseNumericField(_ field: ArraySlice<UInt8>) throws(TarFormatError) -> Int {
        if field.first == 0x80, field.dropFirst().dropLast(7).allSatisfy({ $0 == 0 }) {
            return field.suffix(7).reduce(0) { $0 << 8 | Int($1) }
        }
        let digits: ArraySlice<UInt8> = field.drop { $0 == 0x20 }.prefix { $0 != 0 && $0 != 0x20 }
        guard digits.allSatisfy({ $0 >= 0x30 && $0 <= 0x37 }) else { throw damaged }
        return digits.reduce(0) { $0 << 3 | Int($1 - 0x30) }
    }
}

extension TarHeader.ExtensionOverrides {
    package mutating func applyExtensionHeader(_ header: TarHeader, _ content: ArraySlice<UInt8>)
        throws(TarFormatError)
    {
        switch header.type {
        case "L": name = Array(content.prefix { $0 != 0 })
        case "K": target = Array(content.prefix { $0 != 0 })
        case "x": try applyPaxRecords(content)
        default: return
        }
    }

    /// Parses pax extended header records, each of which is `LENGTH KEY=VALUE` and a newline.
    private mutating func applyPaxRecords(_ records: ArraySlice<UInt8>) throws(TarFormatError) {
        var rest: ArraySlice<UInt8> = records
        while !rest.isEmpty {
            let digits: ArraySlice<UInt8> = rest.prefix { $0 != 0x20 }
            guard let length = Int(String(decoding: digits, as: UTF8.self)), length > digits.count + 1,
                length <= rest.count
            else { throw TarHeader.damaged }
            let record: ArraySlice<UInt8> = rest.prefix(length).dropFirst(digits.count + 1).dropLast()
            let key: ArraySlice<UInt8> = record.prefix { $0 != UInt8(ascii: "=") }
            let value: [UInt8] = Array(record.dropFirst(key.count + 1))
            switch String(decoding: key, as: UTF8.self) {
            case "path": name = value
            case "linkpath": target = value
            case "size":
                size = Int(String(decoding: value, as: UTF8.self))
                guard let size, (0..<1 << 56).contains(size) else { throw TarHeader.damaged }
            case let other where other.hasPrefix("GNU.sparse"):
                throw TarFormatError(reason: "the stream has a sparse file, which isn't supported")
            default: break
            }
            rest = rest.dropFirst(length)
        }
    }
}
