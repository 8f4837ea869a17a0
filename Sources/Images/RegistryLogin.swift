// A user and a password for one pull, which no other process sees: skopeo reads them from a file that goes at once.

import Glibc
import HostSupport
import SystemIO

package struct RegistryLogin {
    let user: String
    let password: String

    /// Asks for the password on the terminal, or reads a line of standard input.
    package init(asking user: String) throws(Complaint) {
        self.user = user
        guard isatty(STDIN_FILENO) == 1 else {
            password = try RegistryLogin.line(of: try FileContent.standardInput(atMost: 4_096))
            return
        }
        StandardError.write("Password of \(user): ")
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
        password = try RegistryLogin.line(of: Array(typed.prefix(max(0, count))))
    }

    private static func line(of bytes: [UInt8]) throws(Complaint) -> String {
        let line = bytes.prefix { $0 != UInt8(ascii: "\n") && $0 != UInt8(ascii: "\r") }
        guard !line.isEmpty else {
            throw Complaint(
                "there is no password", fix: "type it, or give it on standard input", exitCode: 64)
        }
        return String(decoding: line, as: UTF8.self)
    }

    /// In the form of docker's own file.
    func write(for registry: String, to path: String) throws(Complaint) {
        let entry = JSON.object(["auth": .text(Base64.encode(Array("\(user):\(password)".utf8)))])
        let content = JSON.object([
            "auths": .object([JSON.Member(key: registry, value: entry)])
        ])
        do { try FileBytes.create(path, with: Array("\(content)".utf8), isDurable: false) } catch {
            throw Complaint(
                "\(path) can't be written: \(errorText(error.code))", fix: "make room on the disk")
        }
    }
}
