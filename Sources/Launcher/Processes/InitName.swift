// The name under which init appears in the list of processes.
//
// Init takes a signal of its own as proof that the whole process group got it (`DirectSignals`). So a command that signals
// launchers by their name or their options must not find init. One that finds the program by its words finds init, too.

import CLinuxShims
import Glibc
import SystemIO

enum InitName {
    static let name = "init"

    /// Replaces the launcher's command line by `init` and the words after `--`.
    static func take() {
        let command = SystemText.arguments.drop { $0 != SystemText("--") }.dropFirst()
        _ = FileBytes.set("/proc/self/comm", to: name)
        let room = SystemText.arguments.reduce(0) { $0 + $1.bytes.count + 1 }
        guard let line = mesh_arguments().pointee else { return }
        let words = ([SystemText(name)] + command).flatMap(\.terminated).prefix(room - 1)
        line.update(repeating: 0, count: room)
        line.update(from: Array(words), count: words.count)
    }
}
