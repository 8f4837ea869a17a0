// The steps of `mesh hosts add` on one machine, over one ssh connection.

import Agent
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import SystemIO
import Workloads

struct RemoteHostInstaller {
    private var host: SSHHost
    private let isQuiet: Bool

    var name: String { host.name }

    /// The start of each remote script. Its shell function `lasting` runs a step under a lock, so that the step survives a broken
    /// connection and a retry waits for it.
    private static let prelude = """
        set -e; here=$HOME/.cache/mesh-add; mkdir -p "$here"; cd "$here"; \
        lasting() { trap "" HUP; flock -o lock "$@" >said 2>&1 || { tail -n 12 said >&2; exit 1; }; }
        """

    private static let check = """
        flock lock true; echo "system=$(uname -s)"; echo "processor=$(uname -m)"; echo "user=$(id -u)"; \
        ! command -v apt-get >/dev/null || echo "architecture=$(dpkg --print-architecture)"; \
        ! command -v sudo >/dev/null || echo sudo=yes; \
        echo "package=$(dpkg-query -W -f '${db:Status-Status} ${Version}' mesh 2>/dev/null)"; \
        ! command -v mesh >/dev/null || [ -e unfinished ] || echo "digest=$(sha256sum <"$(command -v mesh)" | cut -c 1-64)"
        """

    /// - Parameter socket: the path of the ssh control socket through which all steps share one login.
    init(_ host: SSHHost, sharing socket: String, isQuiet: Bool) {
        (self.host, self.isQuiet) = (host, isQuiet)
        self.host.options = [
            "-C", "-o", "ControlMaster=auto", "-o", "ControlPath=\(socket)", "-o", "ControlPersist=60",
        ]
    }

    func closeConnection() { _ = try? ExternalToolResult.run(host.commandLine(options: ["-O", "exit"])) }

    func printProgress(_ step: String) {
        if !isQuiet { try? StandardOutput.write(Array((Table.sanitized("\(name): \(step)") + "\n").utf8)) }
    }

    /// Runs a script on the machine, and returns its `NAME=VALUE` output lines. Other lines, which a login may print, are ignored.
    @discardableResult
    private func runScript(
        _ step: String, _ script: String, _ arguments: [String] = [], input: ExternalToolResult.Pipe? = nil
    )
        throws(CommandError)
        -> [String: String]
    {
        let run: ExternalToolResult = try ExternalToolResult.run(
            host.commandLine("\(RemoteHostInstaller.prelude); \(script)", arguments), through: input)
        guard run.hasSucceeded else {
            UserNotices.send(
                Table.sanitizedLines(run.errorOutput.filter { $0 != "\r" }.replacing("\r\n", with: "\n")))
            throw stepError(of: step, run.status)
        }
        let lines: [[Substring]] = String(decoding: run.output, as: UTF8.self).split(separator: "\n").map {
            $0.split(separator: "=", maxSplits: 1)
        }
        return Dictionary(lines.filter { $0.count == 2 }.map { (String($0[0]), String($0[1])) }) { $1 }
    }

    private func stepError(of step: String, _ status: Int32) -> CommandError {
        let isOfSSH: Bool = SSHHost.exitCode(ofWaitStatus: status) == SSHHost.failureCode
        return CommandError(
            "\(name): \(isOfSSH ? "ssh has failed during " : "")\(step)\(isOfSSH ? "" : " has failed")",
            fix: "fix the error above, and run this command again to resume")
    }

    // MARK: Installing

    func install(_ release: inout ReleaseArchive) throws {
        let facts: [String: String] = try runScript("the check", RemoteHostInstaller.check)
        guard facts["system"] == "Linux" else {
            throw CommandError("\(name) runs \(facts["system"] ?? "?")", fix: "mesh needs Linux")
        }
        printProgress("connected, architecture \(facts["processor"] ?? "?")")
        guard !release.isInstalled(onMachineWithProperties: facts) else {
            return printProgress("this release of mesh is already installed")
        }
        try release.checkCompatibility(facts, of: name)
        guard facts["user"] == "0" || facts["sudo"] != nil else {
            throw CommandError(
                "\(name): this user is not root, and sudo is not installed",
                fix: "log in as root, or install mesh there first")
        }
        let file: ReleaseFileHandle = try ReleaseFileHandle(try release.archivePathPackingIfNeeded())
        let upload = ExternalToolResult.Pipe(STDIN_FILENO) { (pipe) throws(CommandError) in
            let next: () throws -> [UInt8] = file.chunkReader()
            while let piece = try? next(), !piece.isEmpty, FileBytes.write(piece, to: pipe) {}
        }
        // Use a unique file name, because an earlier attempt may still be installing its own file.
        let parcel = "release-\(UInt32.random(in: 0 ... .max)).deb"
        try runScript(
            "the transfer",
            "cat >\"$2\" && echo \"$1  $2\" | sha256sum -c --quiet >&2 || { rm -f \"$2\"; exit 1; }",
            [file.digest, parcel], input: upload)
        printProgress("installing mesh and its dependencies")
        // Allocate a terminal if sudo may prompt for a password. The script also enables lingering, which a non-root user's
        // services need to survive a logout.
        let asks: Bool = facts["user"] != "0" && isatty(STDIN_FILENO) == 1
        let script = """
            \(RemoteHostInstaller.prelude); root=; [ "$(id -u)" = 0 ] || { sudo true || { rm -f "$2"; exit 1; }; root=sudo; }; \
            lasting $root env DEBIAN_FRONTEND=noninteractive sh -ec "$1" sh "$here/$2" "$(id -un)"
            """
        let steps = """
            trap 'rm -f "$1"' EXIT; touch unfinished; \(release.installScript); \
            [ "$2" = root ] || loginctl enable-linger "$2" || true; rm unfinished
            """
        let options: [String] = asks ? ["-t", "-o", "LogLevel=ERROR"] : ["-T", "-n"]
        let status: Int32 =
            ChildProcess(host.commandLine(script, [steps, parcel], options: options)).run() ?? -1
        guard status == 0 else { throw stepError(of: "the installation", status) }
    }

    // MARK: Joining

    /// Returns the machine's host name in this host's domain, or nil if it isn't in this domain or must renew its certificate
    /// with a join token.
    func hostNameInDomain(_ paths: MeshPaths) throws -> String? {
        guard let domain = try StoredTrustState(paths)?.bundle.id else { return nil }
        return try runScript(
            "the domain membership check", "flock lock true; cd; mesh \(HostsAdd.memberSubcommand) \"$1\"",
            ["\(domain)"])["host"]
    }

    func joinDomain(token: String, as name: String?) throws {
        printProgress("joining the domain")
        let input = ExternalToolResult.Pipe(STDIN_FILENO) { (pipe) throws(CommandError) in
            _ = FileBytes.write(Array((token + "\n").utf8), to: pipe)
        }
        try runScript(
            "the join", "lasting mesh join \"$@\"", name.map { ["--host", $0] } ?? [], input: input)
    }
}
