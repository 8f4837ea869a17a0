import Glibc
import HostSupport
import SystemIO

enum ConfirmationPrompt {
    /// Prints a warning, and asks whether to continue. Throws unless the user agrees. Continues without asking if `isConfirmed`
    /// is true, or if the command isn't in the foreground of a terminal.
    static func ask(_ warning: String, isConfirmed: Bool) throws(CommandError) {
        UserNotices.send(Table.sanitized("warning: \(warning)") + "\n")
        guard !isConfirmed, isatty(STDIN_FILENO) == 1, isatty(STDERR_FILENO) == 1,
            tcgetpgrp(STDIN_FILENO) == getpgrp()
        else { return }
        StandardError.write("Continue? [y/N] ")
        guard ["y", "yes"].contains(readLine()?.lowercased().filter { !$0.isWhitespace }) else {
            throw CommandError("cancelled; nothing was changed", fix: "answer y, or add --yes, to continue")
        }
    }
}
