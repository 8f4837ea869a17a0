// Another machine, as the system's `ssh` reaches it, with the user's own config, keys and checks of host keys.

import Glibc
import HostSupport
import SystemIO

struct SSHHost {
    static let variable = "MESH_HOST"
    /// The exit code of ssh's own failures.
    static let failureCode: Int32 = 255

    /// `[USER@]MACHINE`
    let name: String
    private let port: UInt16?
    private let program: String
    var options: [String] = []

    /// Nil where `MESH_HOST` isn't set.
    static func named() throws(CommandError) -> SSHHost? {
        guard let text = getenv(variable).map({ String(cString: $0) }), !text.isEmpty else { return nil }
        guard text.hasPrefix("ssh://") else {
            throw CommandError(
                "invalid \(variable) \"\(text)\"", fix: "use ssh://USER@MACHINE, or unset it", exitCode: 64)
        }
        return try SSHHost(text)
    }

    /// - Parameter text: `[ssh://][USER@]MACHINE[:PORT]`, with an IPv6 address in brackets where a port follows.
    init(_ text: String) throws(CommandError) {
        var rest: Substring = text.dropFirst(text.hasPrefix("ssh://") ? "ssh://".count : 0)
        if rest.hasSuffix("/") { rest.removeLast() }
        var number: Substring?
        if let colon = rest.lastIndex(of: ":"),
            rest.firstIndex(of: ":") == colon || rest[..<colon].hasSuffix("]")
        {
            (number, rest) = (rest[colon...].dropFirst(), rest[..<colon])
        }
        (name, port) = (rest.filter { $0 != "[" && $0 != "]" }, number.flatMap { UInt16($0) })
        let isPlain: Bool = name.allSatisfy { $0.isLetter || $0.isNumber || "@.-_:%+".contains($0) }
        guard isPlain, name.last.map({ $0 != "@" }) == true, !name.hasPrefix("-"), !name.contains("@-"),
            number == nil || port ?? 0 > 0
        else {
            throw CommandError(
                "\"\(text)\" is not a valid SSH destination", fix: "use USER@MACHINE or USER@MACHINE:PORT",
                exitCode: 64)
        }
        let search: String = getenv("PATH").map { String(cString: $0) } ?? ""
        guard let found = ProgramSearch.find("ssh", directory: ".", searchPath: search) else {
            throw CommandError("ssh isn't installed", fix: "as root: apt install openssh-client")
        }
        program = found
    }

    /// The user doesn't count, since docker and mesh may have different ones.
    func isSameMachine(as other: SSHHost, comparingPorts: Bool) -> Bool {
        name.split(separator: "@").last == other.name.split(separator: "@").last
            && (!comparingPorts || port ?? 22 == other.port ?? 22)
    }

    /// The words of an ssh that runs nothing there.
    func words(options further: [String]) -> [String] {
        // Without these probes a cut connection would hang for hours.
        [program, "-o", "ServerAliveInterval=10"] + (port.map { ["-p", "\($0)"] } ?? []) + options + further
            + ["--", name]
    }

    /// Restores the words of `encoded`, and runs the first one as a script. It has no character that any shell treats specially
    /// between single quotes.
    private static let decoder: String =
        #"for w do w=$(printf %bx "$w"); shift; set -- "$@" "${w%x}"; done; w=$1; shift; eval "$w""#

    /// The words that run a script of sh there, whichever shell the login has.
    func words(_ script: String, _ arguments: [String] = [], options: [String] = ["-T"]) -> [String] {
        let whole = "PATH=$PATH:$HOME/.local/bin:/usr/local/bin:/usr/sbin:/sbin; " + script
        let encoded: [String] = ([whole] + arguments).map(SSHHost.encoded)
        return words(options: options) + [
            "exec sh -c '\(SSHHost.decoder)' sh " + encoded.joined(separator: " ")
        ]
    }

    /// Between single quotes fish still reads backslashes, and csh reads `!` and line ends. Such bytes become octal escapes.
    static func encoded(_ word: String) -> String {
        let parts: [String] = word.utf8.map { byte in
            guard !(0x20...0x7E).contains(byte) || "\\'!".utf8.contains(byte) else {
                return String(Unicode.Scalar(byte))
            }
            return "\\0\(byte >> 6)\(byte >> 3 & 7)\(byte & 7)"
        }
        return "'\(parts.joined())'"
    }

    /// The words that run mesh there. sh turns an end by a signal into an exit code, which ssh passes on. It outlasts
    /// Ctrl-C, which the program may handle.
    ///
    /// - Parameters:
    ///   - marksOutput: whether `marker` precedes mesh's output.
    ///   - probe: an option with which mesh is tried first. If that fails, the exit code is 64 and nothing is printed.
    func words(
        ofMesh arguments: [String], variables: [String] = [], probe: String? = nil, marksOutput: Bool = false,
        options: [String]
    )
        -> [String]
    {
        let trial: String = probe.map { "env \"$@\" \($0) </dev/null >/dev/null 2>&1 || exit 64; " } ?? ""
        let mark: String = marksOutput ? "printf %s '\(SSHHost.marker)'; " : ""
        let script = """
            command -v mesh >/dev/null || { echo "mesh: $(uname -n) has no mesh; add it with mesh hosts add" >&2; exit 127; }; \
            trap : INT QUIT; unset \(SSHHost.variable) SSH_CONNECTION; \(trial)\(mark)env "$@"; exit
            """
        return words(script, variables + ["mesh"] + arguments, options: options)
    }

    /// The exit code that a shell would give for a wait status.
    static func exitCode(of status: Int32) -> Int32 {
        status & 0x7F == 0 ? status >> 8 & 0xFF : 128 + (status & 0x7F)
    }
}
