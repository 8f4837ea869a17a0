/// A key, member, field or value: raw bytes without an encoding, ordered as by memcmp.
///
/// The struct occupies one machine word. Up to six bytes are stored inline, and up to 255 in a heap object whose header is half
/// the size of an array's. Copies share that object, so a member that is in both the keyspace and the replication metadata is
/// stored once.
package struct ByteString: Hashable, Comparable, Sendable {
    /// `@unchecked Sendable`: an object is never written after its creation.
    private enum Storage: @unchecked Sendable {
        case inline(low: UInt32, high: UInt16, count: UInt8)
        case object(Object)
        /// A string of more than 255 bytes, or a string of any length that was modified in place.
        case array([UInt8])
    }

    /// A heap buffer whose one-byte header is the number of bytes.
    private final class Object: ManagedBuffer<UInt8, UInt8> {}

    private static let inlineMaximum = 6
    private static let objectMaximum = 255

    private var storage: Storage

    package init(_ bytes: UnsafeRawBufferPointer) {
        let count = bytes.count
        if count <= ByteString.inlineMaximum {
            var word: UInt64 = 0
            for index in 0..<count { word |= UInt64(bytes[index]) &<< UInt64(truncatingIfNeeded: index &* 8) }
            storage = .inline(
                low: UInt32(truncatingIfNeeded: word), high: UInt16(truncatingIfNeeded: word >> 32),
                count: UInt8(truncatingIfNeeded: count))
        } else if count <= ByteString.objectMaximum {
            let object = Object.create(minimumCapacity: count) { _ in UInt8(truncatingIfNeeded: count) }
            object.withUnsafeMutablePointerToElements {
                UnsafeMutableRawBufferPointer(start: $0, count: count).copyMemory(from: bytes)
            }
            storage = .object(unsafeDowncast(object, to: Object.self))
        } else {
            storage = .array(Array(bytes))
        }
    }

    package init(_ bytes: [UInt8]) {
        if bytes.count > ByteString.objectMaximum {
            storage = .array(bytes)
        } else {
            self = bytes.withUnsafeBytes { ByteString($0) }
        }
    }

    package init(_ text: some StringProtocol) { self.init(Array(text.utf8)) }

    /// The bytes as an array. Reading makes a copy unless the string is already stored as an array, as long strings are.
    package internal(set) var bytes: [UInt8] {
        get {
            if case .array(let bytes) = storage { return bytes }
            return withUnsafeBytes { Array($0) }
        }
        _modify {
            var bytes = self.bytes
            storage = .inline(low: 0, high: 0, count: 0)
            defer { storage = .array(bytes) }
            yield &bytes
        }
    }

    package var count: Int {
        switch storage {
        case .inline(_, _, let count): Int(count)
        case .object(let object): Int(object.withUnsafeMutablePointerToHeader { $0.pointee })
        case .array(let bytes): bytes.count
        }
    }

    var isEmpty: Bool { count == 0 }
    var first: UInt8? { withUnsafeBytes { $0.isEmpty ? nil : $0[0] } }

    subscript(index: Int) -> UInt8 {
        withUnsafeBytes {
            precondition(index >= 0 && index < $0.count, "an index beyond a string")
            return $0[index]
        }
    }

    func starts(with prefix: some Sequence<UInt8>) -> Bool { withUnsafeBytes { $0.starts(with: prefix) } }

    /// The size of the string's heap allocation, excluding the inline word.
    var allocatedBytes: Int {
        switch storage {
        case .inline: 0
        case .object: (count &+ 40) & ~15
        case .array: (count &+ 55) & ~15
        }
    }

    @inline(__always)
    func withUnsafeBytes<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
        var scratch: UInt64 = 0
        defer { extendLifetime(storage) }
        return withUnsafeMutablePointer(to: &scratch) { body(unsafeBuffer(scratch: $0)) }
    }

    /// Returns a pointer to the bytes, which is valid as long as `storage` and `scratch` are.
    private func unsafeBuffer(scratch: UnsafeMutablePointer<UInt64>) -> UnsafeRawBufferPointer {
        switch storage {
        case .inline(let low, let high, let count):
            scratch.pointee = (UInt64(low) | UInt64(high) << 32).littleEndian
            return UnsafeRawBufferPointer(start: scratch, count: Int(count))
        case .object(let object):
            return object.withUnsafeMutablePointers {
                UnsafeRawBufferPointer(start: $1, count: Int($0.pointee))
            }
        case .array(let bytes): return bytes.withUnsafeBytes { $0 }
        }
    }

    package func hash(into hasher: inout Hasher) { withUnsafeBytes { hasher.combine(bytes: $0) } }

    package static func == (left: ByteString, right: ByteString) -> Bool {
        if case .object(let one) = left.storage, case .object(let other) = right.storage, one === other {
            return true
        }
        return right.withUnsafeBytes { left.equals($0) }
    }

    /// Compares the bytes eight at a time. If the length isn't a multiple of eight, the last comparison overlaps the previous one.
    func equals(_ right: UnsafeRawBufferPointer) -> Bool {
        withUnsafeBytes { left in
            func areEightBytesEqual(at offset: Int) -> Bool {
                left.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
                    == right.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
            }
            let count = left.count
            guard count == right.count else { return false }
            guard count >= 8 else {
                for index in 0..<count where left[index] != right[index] { return false }
                return true
            }
            var offset = 0
            while offset &+ 8 <= count {
                guard areEightBytesEqual(at: offset) else { return false }
                offset &+= 8
            }
            return areEightBytesEqual(at: count &- 8)
        }
    }

    package static func < (left: ByteString, right: ByteString) -> Bool {
        left.withUnsafeBytes { a in
            right.withUnsafeBytes { b in
                let common = min(a.count, b.count)
                var offset = 0
                while offset &+ 8 <= common,
                    a.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
                        == b.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
                {
                    offset &+= 8
                }
                while offset < common, a[offset] == b[offset] { offset &+= 1 }
                return offset < common ? a[offset] < b[offset] : a.count < b.count
            }
        }
    }
}

extension ByteString: ExpressibleByStringLiteral {
    package init(stringLiteral text: String) { self.init(text) }
}
