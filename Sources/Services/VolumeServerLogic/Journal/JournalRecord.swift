// The records of a synchronous copy's journal, and their framing.
//
// Theory of operation
//
//   A journal is a stream of entries, and a position is a byte offset in that stream. An entry has the records of one file system
//   request, so a copy never contains half of a rename. Records name inodes, as a snapshot's index does, and carry the resulting
//   state. No record names a path on the host that stores the copy.
//
//   An entry's checksum also covers its session and position, so bytes from another place never pass for an entry.

import Primitives

package enum JournalRecord: Equatable, Sendable {
    package struct Status: Equatable, Sendable {
        /// The file mode, including the file type bits.
        package var mode: UInt32
        package var user: UInt32
        package var group: UInt32
        /// The modification time, in nanoseconds since 1970 and in two's complement.
        package var modified: UInt64
        /// The size of a regular file, or 0.
        package var size: Int

        package init(mode: UInt32, user: UInt32, group: UInt32, modified: UInt64, size: Int) {
            (self.mode, self.user, self.group, self.modified, self.size) = (mode, user, group, modified, size)
        }
    }

    package struct Attribute: Equatable, Sendable {
        package let name: [UInt8]
        package let value: [UInt8]

        package init(name: [UInt8], value: [UInt8]) { (self.name, self.value) = (name, value) }
    }

    /// A new, empty file, which replaces any earlier file with that inode number. Only a symbolic link has a target.
    case create(UInt64, Status, target: [UInt8])
    case status(UInt64, Status)
    /// All extended attributes of the file.
    case attributes(UInt64, [Attribute])
    /// Bytes within the file's size, as of the last `status`.
    case write(UInt64, offset: Int, bytes: [UInt8])
    case zero(UInt64, Range<Int>)
    case addName(UInt64, directory: UInt64, name: [UInt8])
    case removeName(UInt64, directory: UInt64, name: [UInt8])

    /// The file that the record concerns.
    package var inode: UInt64 {
        switch self {
        case .create(let inode, _, _), .status(let inode, _), .attributes(let inode, _),
            .write(let inode, _, _),
            .zero(let inode, _), .addName(let inode, _, _), .removeName(let inode, _, _):
            inode
        }
    }
}

/// The encoded records of one request.
package struct JournalEntry: Sendable {
    package static let headerBytes: Int = 8
    package static let bodyBytesMaximum: Int = 40 << 20

    package let body: [UInt8]
    private let bodyChecksum: UInt32

    package init(_ records: [JournalRecord]) { self.init(body: CBOR.array(records.map(\.item)).encoded()) }

    package init(body: [UInt8]) {
        self.body = body
        bodyChecksum = CRC32C.checksum(body)
    }

    /// Returns nil unless the bytes are the entry that was written at this position.
    package init?(header: [UInt8], body: [UInt8], session: UInt64, position: Int) {
        self.init(body: body)
        guard self.header(session: session, position: position) == header else { return nil }
    }

    /// Returns the length of the body that follows a header, or nil if no entry can have that length.
    package static func bodyLength(in header: [UInt8]) -> Int? {
        let length: Int = header.prefix(4).reduce(0) { $0 << 8 | Int($1) }
        return header.count == headerBytes && (1...bodyBytesMaximum).contains(length) ? length : nil
    }

    package func header(session: UInt64, position: Int) -> [UInt8] {
        let checksum: UInt32 = withUnsafeBytes(of: (session.bigEndian, UInt64(position).bigEndian)) {
            CRC32C.checksum($0, after: bodyChecksum)
        }
        return withUnsafeBytes(of: (UInt32(body.count).bigEndian, checksum.bigEndian)) { Array($0) }
    }

    package func records() throws(CBORError) -> [JournalRecord] {
        try CBORFields(array: CBOR(canonical: body), of: "journal entry").elements.map(JournalRecord.init)
    }
}

/// The part of a session that the copy's host has on its disk.
package struct JournalAcknowledgement: Equatable, Sendable {
    package let position: Int
    /// Whether the host also has the snapshot that the journal continues.
    package let hasSnapshot: Bool

    package init(position: Int, hasSnapshot: Bool) {
        (self.position, self.hasSnapshot) = (position, hasSnapshot)
    }

    package func encoded() -> [UInt8] {
        CBOR.array([.unsigned(UInt64(position)), .bool(hasSnapshot)]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "acknowledgement")
        try self.init(position: Int(fields.unsigned(0, below: 1 << 62)), hasSnapshot: fields.bool(1))
    }
}

/// A session, as the volume server reports it.
package struct JournalProgress: Equatable, Sendable {
    package let host: String
    package let session: UInt64
    /// The position after the last entry.
    package let end: Int
    package let acknowledged: Int
    package let hasSnapshot: Bool
    package let isInSync: Bool
    /// Whether a relay is connected, and the host has said where to resume.
    package let isConnected: Bool
}

// MARK: - Encoding

extension JournalProgress {
    var item: CBOR {
        .array([
            .text(host), .unsigned(session), .unsigned(UInt64(end)), .unsigned(UInt64(acknowledged)),
            .bool(hasSnapshot), .bool(isInSync), .bool(isConnected),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "journal")
        try self.init(
            host: fields.text(0), session: fields.unsigned(1), end: Int(fields.unsigned(2, below: 1 << 62)),
            acknowledged: Int(fields.unsigned(3, below: 1 << 62)), hasSnapshot: fields.bool(4),
            isInSync: fields.bool(5), isConnected: fields.bool(6))
    }
}

extension JournalRecord.Status {
    fileprivate var items: [CBOR] {
        [
            .unsigned(UInt64(mode)), .unsigned(UInt64(user)), .unsigned(UInt64(group)), .unsigned(modified),
            .unsigned(UInt64(size)),
        ]
    }

    fileprivate init(_ fields: CBORFields) throws(CBORError) {
        try self.init(
            mode: fields.integer(2), user: fields.integer(3), group: fields.integer(4),
            modified: fields.unsigned(5), size: Int(fields.unsigned(6, below: 1 << 63)))
    }
}

extension JournalRecord {
    fileprivate var item: CBOR {
        let (kind, details): (UInt64, [CBOR]) =
            switch self {
            case .create(_, let status, let target): (0, status.items + [.bytes(target)])
            case .status(_, let status): (1, status.items)
            case .attributes(_, let attributes):
                (2, [.array(attributes.map { .byteStrings([$0.name, $0.value]) })])
            case .write(_, let offset, let bytes): (3, [.unsigned(UInt64(offset)), .bytes(bytes)])
            case .zero(_, let range):
                (4, [.unsigned(UInt64(range.lowerBound)), .unsigned(UInt64(range.upperBound))])
            case .addName(_, let directory, let name): (5, [.unsigned(directory), .bytes(name)])
            case .removeName(_, let directory, let name): (6, [.unsigned(directory), .bytes(name)])
            }
        return .array([.unsigned(kind), .unsigned(inode)] + details)
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "journal record")
        let inode: UInt64 = try fields.unsigned(1)
        switch try fields.unsigned(0) {
        case 0: self = try .create(inode, Status(fields), target: fields.bytes(7))
        case 1: self = try .status(inode, Status(fields))
        case 2:
            self = .attributes(
                inode,
                try fields.array(2).map { item throws(CBORError) in
                    let pair = try CBORFields(array: item, of: "attribute")
                    return try Attribute(name: pair.bytes(0), value: pair.bytes(1))
                })
        case 3:
            self = try .write(inode, offset: Int(fields.unsigned(2, below: 1 << 62)), bytes: fields.bytes(3))
        case 4:
            let (start, end) = (
                try fields.unsigned(2, below: 1 << 63), try fields.unsigned(3, below: 1 << 63)
            )
            try fields.require(start <= end)
            self = .zero(inode, Int(start)..<Int(end))
        case 5: self = try .addName(inode, directory: fields.unsigned(2), name: fields.bytes(3))
        case 6: self = try .removeName(inode, directory: fields.unsigned(2), name: fields.bytes(3))
        default: throw fields.invalidFieldError("kind")
        }
    }
}
