import Glibc
import HostSupport
import Images

extension RegistryLogin {
    /// Asks for the password on the terminal, or reads a line of standard input.
    init(asking user: String) throws(CommandError) {
        guard isatty(STDIN_FILENO) == 1 else {
            self.init(
                user: user,
                password: try RegistryLogin.passwordLine(in: try FileContent.readStandardInput(atMost: 4_096))
            )
            return
        }
        StandardError.write("Password for \(user): ")
        var mode = termios()
        tcgetattr(STDIN_FILENO, &mode)
        var silent = mode
        silent.c_lflag &= ~tcflag_t(ECHO)
        tcsetattr(STDIN_FILENO, TCSAFLUSH, &silent)
        defer {
            tcsetattr(STDIN_FILENO, TCSAFLUSH, &mode)
            StandardError.write("\n")
        }
        var typed = [UInt8](repeating: 0, count: 4_096)
        let count = read(STDIN_FILENO, &typed, typed.count)
        self.init(
            user: user, password: try RegistryLogin.passwordLine(in: Array(typed.prefix(max(0, count)))))
    }

    private static func passwordLine(in bytes: [UInt8]) throws(CommandError) -> String {
        let line = bytes.prefix { $0 != UInt8(ascii: "\n") && $0 != UInt8(ascii: "\r") }
        guard !line.isEmpty else {
            throw CommandError(
                "no password was given", fix: "type it, or pass it on standard input", exitCode: 64)
        }
        return String(decoding: line, as: UTF8.self)
    }
}
