// Sets the name under which init appears in process lists.
//
// Init assumes that a signal sent to it also reached the program (`RecentProcessGroupSignals`). So a command such as pkill(1) must not match
// init when it selects launchers by name or options. A command that selects by the program's arguments matches both init and the
// program.

import CLinuxShims
import Glibc
import SystemIO

enum InitProcessTitle {
    static let name = "init"

    /// Replaces the command line inherited from the launcher with `init`, followed by the arguments after `--`.
    static func setProcessTitle() {
        let command = OSString.arguments.drop { $0 != OSString("--") }.dropFirst()
        _ = FileBytes.writeKernelSetting("/proc/self/comm", to: name)
        let room = OSString.arguments.reduce(0) { $0 + $1.bytes.count + 1 }
        guard let line = mesh_arguments().pointee else { return }
        let words = ([OSString(name)] + command).flatMap(\.cString).prefix(room - 1)
        line.update(repeating: 0, count: room)
        line.update(from: Array(words), count: words.count)
    }
}
