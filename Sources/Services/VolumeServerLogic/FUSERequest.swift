// A request of the kernel to a FUSE file system, as `linux/fuse.h` defines it.

/// The number by which the kernel refers to a file that it has looked up.
package typealias FUSENodeID = UInt64

/// A file name or an attribute name, including the terminating zero.
package typealias FUSEName = [CChar]

package struct FUSERequest {
    /// The number that the reply must carry.
    package let id: UInt64
    /// The file that the request concerns, or the directory that contains the request's name.
    package let node: FUSENodeID
    package let caller: FUSECaller
    package let operation: FUSEOperation
    /// The whole request, which remains in the caller's buffer.
    package let encoded: UnsafeRawBufferPointer
}

/// The thread that has caused a request, with its file system IDs.
package struct FUSECaller {
    package let user: UInt32
    package let group: UInt32
    /// The thread's ID in the server's PID namespace.
    package let thread: UInt32
}

package enum FUSEOperation {
    case initialize(FUSEKernelOffer)
    case lookUp(FUSEName)
    /// The kernel gives up references that earlier replies have granted. This request has no reply.
    case forget([(node: FUSENodeID, references: UInt64)])
    /// The extended form of the reply includes the birth time.
    case getStatus(isExtended: Bool)
    case setStatus(FUSEStatusChange)
    case getFileSystemStatus

    case create(FUSEName, FUSECreation)
    case link(FUSENodeID, as: FUSEName)
    case remove(FUSEName, isDirectory: Bool)
    /// The flags are those of renameat2(2).
    case rename(FUSEName, toDirectory: FUSENodeID, as: FUSEName, flags: UInt32)
    case readLink

    case open(FUSEAccess, isDirectory: Bool)
    case release(FUSEAccess)
    case read(offset: Int, size: Int)
    case readDirectory(offset: Int, size: Int)
    case write(FUSEWrite)
    /// The mode is that of fallocate(2).
    case allocate(offset: Int, length: Int, mode: Int32)
    case seek(offset: Int, findsHole: Bool)
    case sync(isDataOnly: Bool)

    /// A size of 0 asks only for the size of the result.
    case getAttribute(FUSEName, size: Int)
    case listAttributes(size: Int)
    case setAttribute(FUSEName, value: [UInt8], flags: Int32, clearsSetGroupID: Bool)
    case removeAttribute(FUSEName)

    /// The kernel handles the operation by itself after the reply ENOSYS, or reports that it is unsupported.
    case unsupported
    /// The request's arguments are truncated or out of range.
    case malformed
}

package enum FUSEAccess: Sendable {
    case read, write, readWrite
}

/// The first request, in which the kernel lists its features.
package struct FUSEKernelOffer {
    package let major: UInt32
    package let readAheadBytes: UInt32
    package let features: FUSEFeatures
}

package struct FUSEFeatures: OptionSet, Sendable {
    package let rawValue: UInt32

    package init(rawValue: UInt32) { self.rawValue = rawValue }

    static let asynchronousReads: FUSEFeatures = FUSEFeatures(rawValue: 1 << 0)
    static let largeWrites: FUSEFeatures = FUSEFeatures(rawValue: 1 << 5)
    /// The server applies the umask, which a directory's default ACL may override.
    static let serverUmask: FUSEFeatures = FUSEFeatures(rawValue: 1 << 6)
    static let asynchronousDirectIO: FUSEFeatures = FUSEFeatures(rawValue: 1 << 15)
    static let parallelLookups: FUSEFeatures = FUSEFeatures(rawValue: 1 << 18)
    static let accessControlLists: FUSEFeatures = FUSEFeatures(rawValue: 1 << 20)
    static let largeRequests: FUSEFeatures = FUSEFeatures(rawValue: 1 << 22)
    static let cachedLinks: FUSEFeatures = FUSEFeatures(rawValue: 1 << 23)
    /// The kernel keeps a file's cached pages when a reply reports another size or time.
    static let explicitInvalidation: FUSEFeatures = FUSEFeatures(rawValue: 1 << 25)
    /// The server clears set-ID bits, so the kernel doesn't query a file's capabilities before each write.
    static let serverClearsPrivileges: FUSEFeatures = FUSEFeatures(rawValue: 1 << 28)
    static let extendedSetAttribute: FUSEFeatures = FUSEFeatures(rawValue: 1 << 29)

    /// The features that the server uses. Linux 5.13 and later have all of them. The writeback cache is omitted so that each
    /// write reaches the server before it returns, and locks are omitted so that the kernel handles them.
    package static let required: FUSEFeatures = [
        .asynchronousReads, .largeWrites, .serverUmask, .asynchronousDirectIO, .parallelLookups,
        .accessControlLists, .largeRequests, .cachedLinks, .explicitInvalidation, .serverClearsPrivileges,
        .extendedSetAttribute,
    ]
}

package struct FUSECreation {
    package enum Kind {
        /// A regular file that the caller also opens.
        case openFile(FUSEAccess)
        /// An open regular file without a name, as O_TMPFILE creates it.
        case unnamedFile(FUSEAccess)
        case directory
        /// Any file that mknod(2) can create. The mode includes the type.
        case special(device: UInt32)
        case symbolicLink(target: FUSEName)
    }

    package let kind: Kind
    package var mode: UInt32 = 0
    package var umask: UInt32 = 0
}

package struct FUSEWrite {
    package let offset: Int
    /// The bytes to write, which remain in the request's buffer.
    package let bytes: UnsafeRawBufferPointer
    /// The flags of open(2) that apply to this write.
    package let openFlags: Int32
    /// Whether the kernel is writing back the pages of a shared mapping.
    package let isFromMapping: Bool
}

package struct FUSETime: Equatable, Sendable {
    package let seconds: Int
    package let nanoseconds: Int

    package init(seconds: Int, nanoseconds: Int) {
        self.seconds = seconds
        self.nanoseconds = nanoseconds
    }
}

package struct FUSEStatusChange: Equatable {
    package enum TimeChange: Equatable {
        case now
        case to(FUSETime)
    }

    package var mode: UInt32?
    package var user: UInt32?
    package var group: UInt32?
    package var size: Int?
    package var accessed: TimeChange?
    package var modified: TimeChange?
    package var clearsSetIDBits: Bool = false

    /// Whether no field is set. The kernel sends such a change for `chown(-1, -1)`, and before it modifies a set-ID file.
    package var isEmpty: Bool { self == FUSEStatusChange(clearsSetIDBits: clearsSetIDBits) }
}
