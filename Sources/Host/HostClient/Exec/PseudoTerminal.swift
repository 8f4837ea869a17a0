// A pseudo-terminal for one program, and the handling of the user's terminal.

import Glibc
import HostSupport
import SystemIO

package struct PseudoTerminal {
    /// The master side, which accepts typed input and yields the program's output.
    package let own: Int32
    package let programs: Int32

    package init(owner: UInt32) throws(CommandError) {
        guard let pair = PseudoTerminalPair() else {
            throw CommandError(
                "can't open a terminal: \(errorText(errno))", fix: "mount /dev/pts, or omit -t")
        }
        (own, programs) = (pair.master, pair.slave)
        if geteuid() == 0 { fchown(programs, owner, .max) }
    }

    package func resize(to size: winsize) {
        var size = size
        _ = ioctl(own, UInt(TIOCSWINSZ), &size)
    }
}

/// The terminal in which the user started the command. While the program has a pseudo-terminal, the user's terminal is in raw
/// mode and only forwards keys.
package struct UserTerminal {
    private let descriptor: Int32
    /// The program's pseudo-terminal; nil if the program runs on another host.
    private let programs: PseudoTerminal?
    private let mode: termios

    /// Finds the user's terminal among the standard streams. Returns nil if none of them is a terminal, or its mode can't be read.
    package init?(of programs: PseudoTerminal?) {
        var mode = termios()
        guard
            let descriptor = [STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO].first(where: { isatty($0) == 1 }),
            tcgetattr(descriptor, &mode) == 0
        else { return nil }
        self.descriptor = descriptor
        self.programs = programs
        self.mode = mode
        forwardWindowSize()
    }

    package func enterRawMode() {
        var raw = mode
        cfmakeraw(&raw)
        tcsetattr(descriptor, TCSANOW, &raw)
    }

    package func restoreMode() {
        var mode = mode
        tcsetattr(descriptor, TCSADRAIN, &mode)
    }

    package var size: winsize? {
        var size = winsize()
        return ioctl(descriptor, UInt(TIOCGWINSZ), &size) == 0 ? size : nil
    }

    func forwardWindowSize() { if let size { programs?.resize(to: size) } }
}
