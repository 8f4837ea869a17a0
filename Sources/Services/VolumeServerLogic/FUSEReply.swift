// Encodes the replies and notifications that a FUSE server writes to /dev/fuse.

/// The status of a file, as stat(2) reports it.
package struct FUSEFileStatus {
    package var inode: UInt64 = 0
    package var size: UInt64 = 0
    package var blocks: UInt64 = 0
    /// The device that holds the file. The kernel replaces this number with the number of the mount.
    package var device: UInt32 = 0
    package var specialDevice: UInt32 = 0
    package var mode: UInt32 = 0
    package var links: UInt32 = 0
    package var user: UInt32 = 0
    package var group: UInt32 = 0
    package var blockSize: UInt32 = 0
    package var accessed: FUSETime = FUSETime(seconds: 0, nanoseconds: 0)
    package var modified: FUSETime = FUSETime(seconds: 0, nanoseconds: 0)
    package var changed: FUSETime = FUSETime(seconds: 0, nanoseconds: 0)
    package var born: FUSETime?

    package init() {}

    /// The bits of the mode that give the file's type.
    package var type: UInt32 { mode & 0o170000 }
}

package struct FUSEReply: ~Copyable {
    private static let headerBytes: Int = 16
    /// How long the kernel may cache a name or a status. The time can be long, because changes go through the mount.
    private static let cacheSeconds: UInt64 = 86_400

    private let buffer: UnsafeMutableRawBufferPointer = .allocate(
        byteCount: FUSELimits.messageBytes, alignment: 8)
    private var count: Int = FUSEReply.headerBytes

    package init() {}

    deinit { buffer.deallocate() }

    /// Completes the message, and resets the reply for the next one.
    ///
    /// - Parameter error: an errno value, which replaces everything that was appended; or 0.
    /// - Returns: the message, which is valid until the reply is changed.
    package mutating func finish(answering request: UInt64, error: Int32 = 0) -> UnsafeRawBufferPointer {
        if error != 0 { count = FUSEReply.headerBytes }
        return finish(id: request, code: -error)
    }

    private mutating func finish(id: UInt64, code: Int32) -> UnsafeRawBufferPointer {
        defer { count = FUSEReply.headerBytes }
        buffer.storeBytes(of: UInt32(count), as: UInt32.self)
        buffer.storeBytes(of: code, toByteOffset: 4, as: Int32.self)
        buffer.storeBytes(of: id, toByteOffset: 8, as: UInt64.self)
        return UnsafeRawBufferPointer(rebasing: buffer[..<count])
    }

    // MARK: Notifications

    /// Returns a message that makes the kernel drop a cached name, and all unused cached files below that name.
    package mutating func invalidation(of name: FUSEName, in directory: FUSENodeID) -> UnsafeRawBufferPointer
    {
        append64(directory)
        append32(UInt32(name.count - 1))
        append32(0)
        name.withUnsafeBytes { append(bytes: $0) }
        return finish(id: 0, code: 3)
    }

    /// Returns a message that makes the kernel drop a file's cached status, but keep its pages.
    package mutating func invalidation(ofStatus node: FUSENodeID) -> UnsafeRawBufferPointer {
        for value in [node, .max, 0] { append64(value) }
        return finish(id: 0, code: 2)
    }

    // MARK: Replies

    package mutating func appendAcceptance(of offer: FUSEKernelOffer, pageBytes: Int) {
        // The version of the protocol is 7.39.
        for value in [7, 39, offer.readAheadBytes, FUSEFeatures.required.rawValue] { append32(value) }
        // These numbers limit the background requests in progress, and set the congestion threshold.
        for value: UInt16 in [64, 48] { append(value) }
        append32(UInt32(FUSELimits.transferBytes))
        // Times have a granularity of one nanosecond.
        append32(1)
        append(UInt16(FUSELimits.transferBytes / pageBytes))
        appendZeros(34)
    }

    /// Appends the result of a lookup. The node 0 reports that the name doesn't exist.
    package mutating func appendEntry(_ node: FUSENodeID, _ status: FUSEFileStatus, cachesName: Bool) {
        append64(node)
        append64(0)
        append64(cachesName ? FUSEReply.cacheSeconds : 0)
        append64(FUSEReply.cacheSeconds)
        appendZeros(8)
        appendBasicStatus(status)
    }

    package mutating func appendStatus(_ status: FUSEFileStatus, isExtended: Bool = false) {
        append64(FUSEReply.cacheSeconds)
        appendZeros(isExtended ? 24 : 8)
        if isExtended { appendExtendedStatus(status) } else { appendBasicStatus(status) }
    }

    package mutating func appendOpenedFile(isDirectory: Bool) {
        append64(0)
        // FOPEN_KEEP_CACHE and FOPEN_NOFLUSH keep the cached pages, and spare close(2) a request.
        append32(isDirectory ? 0 : 1 << 1 | 1 << 5)
        append32(0)
    }

    /// Appends the number of bytes written, or the size of an attribute.
    package mutating func appendSize(_ size: Int) {
        append32(UInt32(size))
        append32(0)
    }

    package mutating func appendOffset(_ offset: Int) { append(offset) }

    /// Appends the result of statfs(2).
    ///
    /// - Parameter counts: all blocks, free blocks, blocks available to users, all inodes, and free inodes.
    package mutating func appendFileSystemStatus(
        counts: [UInt], blockSize: UInt, fragmentSize: UInt, nameBytes: UInt
    ) {
        for value in counts { append(value) }
        for value in [blockSize, nameBytes, fragmentSize] { append32(UInt32(clamping: value)) }
        appendZeros(28)
    }

    /// Converts the result of getdents64(2). A converted entry is at most a third larger than the original.
    package mutating func appendDirectoryEntries(_ entries: UnsafeRawBufferPointer) {
        var start: Int = 0
        while start < entries.count {
            let length = Int(entries.loadUnaligned(fromByteOffset: start + 16, as: UInt16.self))
            let name = UnsafeRawBufferPointer(
                rebasing: entries[start + 19..<start + length].prefix { $0 != 0 })
            // Both formats begin with the inode number and the offset of the next entry.
            append(bytes: UnsafeRawBufferPointer(rebasing: entries[start..<start + 16]))
            append32(UInt32(name.count))
            append32(UInt32(entries[start + 18]))
            append(bytes: name)
            appendZeros(-name.count & 7)
            start += length
        }
    }

    /// Lets `fill` write up to `size` bytes directly into the reply. `fill` returns the number of bytes written.
    package mutating func appendBytes<Failure>(
        upTo size: Int, _ fill: (UnsafeMutableRawBufferPointer) throws(Failure) -> Int
    ) throws(Failure) {
        count += try fill(UnsafeMutableRawBufferPointer(rebasing: buffer[count..<count + size]))
    }

    // MARK: Fields

    private mutating func appendBasicStatus(_ status: FUSEFileStatus) {
        let times: [FUSETime] = [status.accessed, status.modified, status.changed]
        for value in [status.inode, status.size, status.blocks] { append64(value) }
        for time in times { append(time.seconds) }
        for time in times { append32(UInt32(time.nanoseconds)) }
        for value in [
            status.mode, status.links, status.user, status.group, status.specialDevice, status.blockSize, 0,
        ] {
            append32(value)
        }
    }

    /// Appends the layout of `struct statx`.
    private mutating func appendExtendedStatus(_ status: FUSEFileStatus) {
        let (basicFields, birthTime): (UInt32, UInt32) = (0x7FF, 0x800)
        append32(status.born == nil ? basicFields : basicFields | birthTime)
        append32(status.blockSize)
        append64(0)
        for value in [status.links, status.user, status.group] { append32(value) }
        for value in [UInt16(truncatingIfNeeded: status.mode), 0] { append(value) }
        for value in [status.inode, status.size, status.blocks, 0] { append64(value) }
        for time in [status.accessed, status.born, status.changed, status.modified] {
            append(time?.seconds ?? 0)
            append32(UInt32(time?.nanoseconds ?? 0))
            append32(0)
        }
        append32(status.specialDevice >> 8 & 0xFFF)
        append32(status.specialDevice & 0xFF | status.specialDevice >> 12 & 0xFFF00)
        appendZeros(120)
    }

    private mutating func append32(_ value: UInt32) { append(value) }
    private mutating func append64(_ value: UInt64) { append(value) }

    private mutating func append<Value: FixedWidthInteger & BitwiseCopyable>(_ value: Value) {
        withUnsafeBytes(of: value) { append(bytes: $0) }
    }

    private mutating func append(bytes: UnsafeRawBufferPointer) {
        appendBytes(upTo: bytes.count) { space in
            space.copyMemory(from: bytes)
            return space.count
        }
    }

    private mutating func appendZeros(_ size: Int) {
        appendBytes(upTo: size) { $0.initializeMemory(as: UInt8.self, repeating: 0).count }
    }
}
