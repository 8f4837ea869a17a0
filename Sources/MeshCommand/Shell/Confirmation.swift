import Glibc
import HostSupport
import SystemIO

enum Confirmation {
    /// Prints a warning, and asks whether to continue if the input is a terminal. A script continues without a question.
    static func ask(_ warning: String, isConfirmed: Bool) throws(CommandError) {
        Notices.send(Table.sanitized("warning: \(warning)") + "\n")
        guard !isConfirmed, isatty(STDIN_FILENO) == 1, isatty(STDERR_FILENO) == 1,
            tcgetpgrp(STDIN_FILENO) == getpgrp()
        else { return }
        StandardError.write("Continue? [y/N] ")
        guard ["y", "yes"].contains(readLine()?.lowercased().filter { !$0.isWhitespace }) else {
            throw CommandError("cancelled; nothing was changed", fix: "answer y, or add --yes, to continue")
        }
    }
}
