// Sets the name under which init appears in process lists.
//
// Init treats a signal that it receives as proof that the whole process group received it (`DirectSignals`). So a command that
// signals launchers by name or options must not match init. A command that matches the program's arguments also matches init.

import CLinuxShims
import Glibc
import SystemIO

enum InitName {
    static let name = "init"

    /// Replaces the command line inherited from the launcher with `init`, followed by the arguments after `--`.
    static func setProcessTitle() {
        let command = SystemText.arguments.drop { $0 != SystemText("--") }.dropFirst()
        _ = FileBytes.writeKernelSetting("/proc/self/comm", to: name)
        let room = SystemText.arguments.reduce(0) { $0 + $1.bytes.count + 1 }
        guard let line = mesh_arguments().pointee else { return }
        let words = ([SystemText(name)] + command).flatMap(\.cString).prefix(room - 1)
        line.update(repeating: 0, count: room)
        line.update(from: Array(words), count: words.count)
    }
}
