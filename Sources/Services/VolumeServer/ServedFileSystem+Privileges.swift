// Clears and preserves set-ID bits and file capabilities, as the kernel does on a plain file system.
//
// Before a program modifies a set-ID file, the kernel sends an empty status change. It sends the same request for `chown(-1, -1)`,
// which only the owner may use to clear the bits. For other callers the bits are therefore cleared only when the write arrives.

import CVolumeServer
import Glibc
import SystemIO
import VolumeServerLogic

extension ServedFileSystem {
    private static let capabilityAttribute: String = "security.capability"

    /// Prepares an empty status change, and returns whether it may be applied as `chown(-1, -1)`.
    func admitEmptyChange(of node: FUSENodeID, by caller: FUSECaller) throws(SystemError) -> Bool {
        let status: FUSEFileStatus = try status(of: node)
        guard let privileges = CallerPrivileges(of: caller, ifNeededFor: status),
            privileges.clearedBits(of: status) != 0,
            !privileges.mayChangeMode(of: status)
        else { return true }
        guard nodes.isOpenForWriting(node) else { throw SystemError("chown", code: EPERM) }
        nodesWithBitsToClear.insert(node)
        return false
    }

    /// Clears the set-ID bits before a program's write, unless the kernel has had them cleared.
    ///
    /// - Parameter isDirect: whether the write bypasses the page cache. Such a write may come without a status change.
    func clearSetIDBitsBeforeWrite(to node: FUSENodeID, by caller: FUSECaller, isDirect: Bool = false)
        throws(SystemError)
    {
        guard nodesWithBitsToClear.remove(node) != nil || isDirect else { return }
        if try clearSetIDBits(of: try nodes.descriptor(of: node), for: caller) { hasUnreportedStatus = true }
    }

    /// Clears the set-ID bits that a change by `caller` clears, and returns whether there were any.
    @discardableResult
    func clearSetIDBits(of file: Int32, for caller: FUSECaller) throws(SystemError) -> Bool {
        let status: FUSEFileStatus = try FUSEFileStatus(of: file)
        guard let cleared = CallerPrivileges(of: caller, ifNeededFor: status)?.clearedBits(of: status),
            cleared != 0
        else { return false }
        try succeeding(chmod(path(ofDescriptor: file), status.mode & ~cleared), "chmod")
        return true
    }

    /// Runs `write`, and restores the privileges that the write has removed from the file. Stores into a mapping remove none.
    func preservingPrivileges(of file: Int32, _ write: () throws(SystemError) -> Int) throws(SystemError)
        -> Int
    {
        let (name, mode) = (ServedFileSystem.capabilityAttribute, try FUSEFileStatus(of: file).mode)
        var capabilities = [UInt8](repeating: 0, count: 64)
        let size: Int = getxattr(path(ofDescriptor: file), name, &capabilities, capabilities.count)
        defer {
            if mode & CallerPrivileges.setIDBits != 0 { chmod(path(ofDescriptor: file), mode) }
            if size > 0 { setxattr(path(ofDescriptor: file), name, capabilities, size, 0) }
        }
        return try write()
    }
}

extension CallerPrivileges {
    /// Reads the caller's privileges, or returns nil if the file has no set-ID bit.
    fileprivate init?(of caller: FUSECaller, ifNeededFor file: FUSEFileStatus) {
        guard file.mode & CallerPrivileges.setIDBits != 0 else { return nil }
        self.init(
            user: caller.user, group: caller.group,
            status: FileBytes.readText("/proc/\(caller.thread)/status") ?? "")
    }
}
