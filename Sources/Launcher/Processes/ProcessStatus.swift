// The first fields of /proc/PID/stat.

import Glibc
import SystemIO

struct ProcessStatus {
    let name: String
    /// The letter of the state, such as R for a running process.
    let state: UInt8
    let session: pid_t?

    /// - Returns: nil if the process doesn't exist.
    init?(of process: pid_t) {
        // The line is "23 (name) S PARENT GROUP SESSION …", and the name may contain any character.
        guard let bytes = FileBytes.read("/proc/\(process)/stat"),
            let start = bytes.firstIndex(of: UInt8(ascii: "(")),
            let end = bytes.lastIndex(of: UInt8(ascii: ")")), end + 2 < bytes.count
        else { return nil }
        let fields: [ArraySlice<UInt8>] = bytes[(end + 2)...].split(
            separator: UInt8(ascii: " "), maxSplits: 4)
        name = String(decoding: bytes[(start + 1)..<end], as: UTF8.self)
        state = bytes[end + 2]
        session = fields.count > 3 ? pid_t(String(decoding: fields[3], as: UTF8.self)) : nil
    }
}
