// A remote machine, reached through the system's `ssh` with the user's own config, keys and host key checks.

import ConfigFiles
import Glibc
import HostSupport
import Identity
import SystemIO

struct SSHHost {
    static let variable = "MESH_HOST"
    /// The exit code that ssh uses for its own failures.
    static let failureCode: Int32 = 255

    /// The ssh destination, as `[USER@]MACHINE`.
    let name: String
    private let port: UInt16?
    private let program: String
    var options: [String] = []
    /// If set, the remote `mesh` refuses every command unless its host is in this pool.
    var pool: PoolName?

    /// Returns the host that `MESH_HOST` names, or nil if the variable is unset or empty.
    static func fromEnvironment() throws(CommandError) -> SSHHost? {
        guard let text = getenv(variable).map({ String(cString: $0) }), !text.isEmpty else { return nil }
        guard text.hasPrefix("ssh://") else {
            throw CommandError(
                "invalid \(variable) \"\(text)\"", fix: "use ssh://USER@MACHINE, or unset it", exitCode: 64)
        }
        var host = try SSHHost(text)
        host.pool = PoolSelection.selected
        return host
    }

    /// - Parameter text: `[ssh://][USER@]MACHINE[:PORT]`. An IPv6 address must be in brackets if a port follows.
    init(_ text: String) throws(CommandError) {
        guard let destination = SSHDestination(parsing: text) else {
            throw CommandError(
                "\"\(text)\" is not a valid SSH destination", fix: SSHDestination.advice, exitCode: 64)
        }
        try self.init(destination)
    }

    init(_ destination: SSHDestination) throws(CommandError) {
        (name, port) = (destination.name, destination.port)
        let search: String = getenv("PATH").map { String(cString: $0) } ?? ""
        guard let found = ProgramSearch.findExecutable("ssh", directory: ".", searchPath: search) else {
            throw CommandError("ssh isn't installed", fix: "as root: apt install openssh-client")
        }
        program = found
    }

    /// Returns whether both refer to the same machine. The user is ignored, because docker and mesh may log in as different users.
    func isSameMachine(as other: SSHHost, comparingPorts: Bool) -> Bool {
        name.split(separator: "@").last == other.name.split(separator: "@").last
            && (!comparingPorts || port ?? 22 == other.port ?? 22)
    }

    /// Returns an ssh command line for this host, without a remote command.
    func commandLine(options further: [String]) -> [String] {
        // Enable keepalive probes, because a broken connection would otherwise hang for hours.
        [program, "-o", "ServerAliveInterval=10"] + (port.map { ["-p", "\($0)"] } ?? []) + options + further
            + ["--", name]
    }

    /// A shell script that decodes arguments produced by `shellEncoded`, and runs the first as a script. The decoder contains no
    /// character that any shell treats specially inside single quotes.
    private static let decoder: String =
        #"for w do w=$(printf %bx "$w"); shift; set -- "$@" "${w%x}"; done; w=$1; shift; eval "$w""#

    /// Returns the ssh command line that runs an `sh` script on the remote host, regardless of the login shell.
    func commandLine(_ script: String, _ arguments: [String] = [], options: [String] = ["-T"]) -> [String] {
        let whole = "PATH=$PATH:$HOME/.local/bin:/usr/local/bin:/usr/sbin:/sbin; " + script
        let encoded: [String] = ([whole] + arguments).map(SSHHost.shellEncoded)
        return commandLine(options: options) + [
            "exec sh -c '\(SSHHost.decoder)' sh " + encoded.joined(separator: " ")
        ]
    }

    /// Quotes an argument for any login shell. Special bytes become octal escapes, because even inside single quotes fish
    /// interprets backslashes, and csh interprets `!` and newlines.
    static func shellEncoded(_ word: String) -> String {
        let parts: [String] = word.utf8.map { byte in
            guard !(0x20...0x7E).contains(byte) || "\\'!".utf8.contains(byte) else {
                return String(Unicode.Scalar(byte))
            }
            return "\\0\(byte >> 6)\(byte >> 3 & 7)\(byte & 7)"
        }
        return "'\(parts.joined())'"
    }

    /// Returns the ssh command line that runs mesh on the remote host. mesh is wrapped in `sh`, which converts death by a signal
    /// to an exit code that ssh can pass on. The wrapper survives Ctrl-C, because the program may handle that signal.
    ///
    /// - Parameters:
    ///   - marksOutput: whether to print `marker` before mesh's output.
    ///   - probe: an option with which mesh is run first as a test. If that fails, the exit code is 64 and nothing is printed.
    func commandLine(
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
        let restriction: [String] = pool.map { [PoolSelection.receivedOption, $0.description] } ?? []
        return commandLine(script, variables + ["mesh"] + restriction + arguments, options: options)
    }

    /// The exit code that a shell would give for a wait status.
    static func exitCode(ofWaitStatus status: Int32) -> Int32 {
        status & 0x7F == 0 ? status >> 8 & 0xFF : 128 + (status & 0x7F)
    }
}
