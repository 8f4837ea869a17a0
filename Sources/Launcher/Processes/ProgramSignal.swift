import Glibc
import SystemIO

enum ProgramSignal {
    /// Sends a signal, and prints an error if that is denied. Otherwise the program would appear to ignore the signal.
    static func send(_ signal: Int32, to process: pid_t) {
        guard kill(process, signal) < 0, errno != ESRCH else { return }
        let reason: String = errorText(errno)
        let suspect: String? =
            LinuxSecurityModule.permissionDenialHint(for: process)
            ?? LinuxSecurityModule.permissionDenialHint()
        StandardStreams.printError(
            "cannot send signal \(signal) to the program: \(reason)" + (suspect.map { "; \($0)" } ?? ""))
    }
}
