import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Transport

/// Files of a few kilobytes in the instance's folder.
enum InstanceFile {
    /// Nil where there is none, or it can't be read.
    static func read(_ path: String) -> [UInt8]? {
        FileBytes.read(path, limit: Limits.smallFileBytesMaximum)
    }

    /// Replaces the file by rename, so that a reader finds the old one or the new one, whole.
    static func write(_ bytes: [UInt8], to path: String) throws(SystemError) {
        let temporary = path + ".new"
        let file = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw SystemError("open(\(temporary))") }
        let isWritten = FileBytes.write(bytes, to: file)
        let code = errno
        close(file)
        guard isWritten else { throw SystemError("write(\(temporary))", code: code) }
        guard rename(temporary, path) == 0 else { throw SystemError("rename(\(path))") }
    }

    /// Removes a folder and the files in it; folders inside stay.
    static func removeFolder(_ path: String) {
        if let folder = opendir(path) {
            while let entry = readdir(folder) {
                let name = withUnsafePointer(to: &entry.pointee.d_name) { pointer in
                    pointer.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
                }
                if name != "." && name != ".." { unlink(path + "/" + name) }
            }
            closedir(folder)
        }
        rmdir(path)
    }
}
