// Small wrappers around the system calls that several parts of the volume server make.

import CLinuxShims
import CVolumeServer
import Glibc
import SystemIO
import VolumeServerLogic

/// Returns a system call's result, or throws its errno if the result is negative.
@discardableResult
func succeeding<Result: SignedInteger>(_ result: Result, _ call: String) throws(SystemError) -> Result {
    guard result >= 0 else { throw SystemError(call) }
    return result
}

/// Returns the path by which a call without a descriptor argument reaches an open file. The path is relative, because the server's
/// working directory is /proc/self/fd. If the file is a symbolic link, the path leads to the link itself.
func path(ofDescriptor descriptor: Int32) -> String { String(descriptor) }

extension VolumeServerMessage {
    /// Sends the message. A failure is ignored, because the client has then closed its connection.
    func send(to connection: Int32, descriptors: [Int32] = []) {
        let bytes: [UInt8] = encoded()
        _ = mesh_send(connection, bytes, bytes.count, descriptors, descriptors.count)
    }
}

extension FUSEFileStatus {
    /// Reads the status of an entry of a directory. Without a name, reads the status of the open file itself.
    init(of descriptor: Int32, entry name: FUSEName = [0]) throws(SystemError) {
        var found = mesh_file_status()
        try succeeding(mesh_read_file_status(descriptor, name, &found), "statx")
        self.init()
        (inode, size, blocks) = (found.inode, found.size, found.blocks)
        (device, specialDevice, blockSize) = (found.device, found.special_device, found.block_size)
        (mode, links, user, group) = (found.mode, found.links, found.user, found.group)
        (accessed, modified, changed) = (
            FUSETime(found.accessed), FUSETime(found.modified), FUSETime(found.changed)
        )
        born = found.has_birth_time != 0 ? FUSETime(found.born) : nil
    }

    /// Reads the status of an entry of a directory, or returns nil if the entry doesn't exist.
    static func ifPresent(in directory: Int32, _ name: FUSEName) throws(SystemError) -> FUSEFileStatus? {
        do { return try FUSEFileStatus(of: directory, entry: name) } catch {
            guard error.code == ENOENT else { throw error }
            return nil
        }
    }
}

extension FUSETime {
    fileprivate init(_ time: timespec) { self.init(seconds: time.tv_sec, nanoseconds: time.tv_nsec) }
}
