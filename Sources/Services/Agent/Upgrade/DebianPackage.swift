// Handles mesh as a Debian package: installs its dependencies, installs the package while holding apt's lock, and repacks the
// installed version.

import Glibc
import HostClient
import HostSupport
import SystemIO

package struct DebianPackage: Equatable {
    let version: String
    let architecture: String
    /// The package's dependencies, in the syntax of `apt-get satisfy`.
    let dependencies: String

    private static let name = "mesh"
    private static let format = "${Version}\\n${Architecture}\\n${Depends}\\n"
    private static let lockFile = "/var/lib/dpkg/lock-frontend"
    private static let lockSeconds = 600

    var json: JSON { .list([version, architecture, dependencies].map(JSON.text)) }

    init?(fields: [String]) {
        guard fields.count >= 3 else { return nil }
        (version, architecture, dependencies) = (fields[0], fields[1], fields[2])
    }

    init(file: String) throws(CommandError) {
        let run: ExternalToolResult = try Self.run([
            "dpkg-deb", "--show", "--showformat=" + Self.format, "--", file,
        ])
        guard run.hasSucceeded, let read = DebianPackage(fields: run.outputLines) else {
            throw CommandError(
                "cannot read \(file): \(run.lastFailure)", fix: "specify mesh's Debian package")
        }
        self = read
    }

    /// The installed package; nil if there is none, or if dpkg has left its installation unfinished.
    static var installed: DebianPackage? {
        let query = ["dpkg-query", "--show", "--showformat=${db:Status-Status}\\n" + format, name]
        guard let lines = try? run(query).outputLines, lines.first == "installed" else { return nil }
        return DebianPackage(fields: Array(lines.dropFirst()))
    }

    static func isOwnedByPackage(_ path: String) -> Bool {
        (try? run(["dpkg", "--search", path]))?.hasSucceeded == true
    }

    // MARK: Dependencies

    /// Returns the packages that apt would add or upgrade for this one. Throws if the package can't be installed on this host.
    func missingDependencies() throws(CommandError) -> [String] {
        let own: String = try Self.run(["dpkg", "--print-architecture"]).outputLines[0]
        guard [own, "all"].contains(architecture) else {
            throw CommandError(
                "the package is for \(architecture), but this host is \(own)",
                fix: "upgrade each architecture separately, with --host NAME and a matching package")
        }
        // Skip apt if the dependencies are unchanged, or if no mesh package is fully installed. After an unfinished installation
        // apt refuses to work, and only dpkg can replace that installation.
        guard let installed = Self.installed, installed.dependencies != dependencies else { return [] }
        // Parse lines of the form `Inst NAME [PRESENT VERSION] (NEXT VERSION …)`.
        let lines: [[Substring]] = try runAptSatisfy(["--simulate"]).outputLines.map {
            $0.split(separator: " ")
        }
        return lines.filter { $0.count > 2 && $0[0] == "Inst" }.map { String($0[1]) }
    }

    /// Installs the missing dependencies. They are marked as automatic, so that `apt autoremove` removes them after a failed upgrade.
    func installDependencies(reportProgress say: (String) -> Void) throws(CommandError) {
        let missing: [String] = try missingDependencies()
        guard !missing.isEmpty else { return }
        close(try Self.acquireDpkgLock(reportProgress: say))
        // Remember which packages are marked as manually installed, because `apt-get satisfy` gives that mark to all requested
        // packages, even those already installed.
        let chosen: [String] = try Self.run(["apt-mark", "showmanual"]).outputLines
        _ = try runAptSatisfy(["-o", "DPkg::Lock::Timeout=\(Self.lockSeconds)"])
        let marked = Set(try Self.run(["apt-mark", "showmanual"]).outputLines).subtracting(chosen)
        _ = try Self.run(["apt-mark", "auto"] + marked.sorted())
        say("installed \(missing.joined(separator: ", ")), which the package needs")
    }

    private func runAptSatisfy(_ options: [String]) throws(CommandError) -> ExternalToolResult {
        let run: ExternalToolResult = try Self.run(
            ["apt-get", "satisfy", "--quiet", "--yes", "--no-remove", "--no-install-recommends"] + options
                + ["--", dependencies])
        guard !run.hasSucceeded else { return run }
        // apt indents the lines that name unmet dependencies.
        let unmet: [String] = run.outputLines.filter { $0.hasPrefix(" ") && $0.contains(":") }
        let said: [Substring] = (unmet.prefix(3) + [run.lastFailure]).flatMap { $0.split(separator: " ") }
        throw CommandError(
            "apt cannot install the package's dependencies: \(said.joined(separator: " "))",
            fix: "run apt update on that host, or use a package built for its system")
    }

    // MARK: Installation

    /// Installs the package with dpkg. `MESH_UPGRADE` keeps the package's scripts from restarting anything, because `HostUpgradeExecutor`
    /// restarts the daemons after testing the release.
    static func install(_ file: String, reportProgress say: (String) -> Void) throws(CommandError) {
        let lock: Int32 = try acquireDpkgLock(reportProgress: say)
        defer { close(lock) }
        let run: ExternalToolResult = try run([
            "DPKG_FRONTEND_LOCKED=1", "MESH_UPGRADE=1", "dpkg", "--install", file,
        ])
        guard run.hasSucceeded else {
            let said: String = run.errorOutput.split(separator: "\n").prefix(3).joined(separator: " ")
            throw CommandError("dpkg failed: \(said)", fix: "see /var/log/dpkg.log on that host")
        }
    }

    /// Takes the lock that apt and unattended-upgrades hold while they work, and returns its descriptor. Waits up to 10 minutes.
    private static func acquireDpkgLock(reportProgress say: (String) -> Void) throws(CommandError) -> Int32 {
        let file: Int32 = open(lockFile, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o640)
        guard file >= 0 else {
            throw CommandError("cannot open \(lockFile): \(errorText(errno))", fix: "upgrade as root")
        }
        if lockf(file, F_TLOCK, 0) == 0 { return file }
        say("waiting for apt's lock, which another program holds")
        if waitUntil(seconds: lockSeconds, { lockf(file, F_TLOCK, 0) == 0 }) { return file }
        close(file)
        throw CommandError(
            "another program has held \(lockFile) for \(lockSeconds) s", fix: "try again when it finishes")
    }

    /// Repacks the installed files, scripts and control data into a package, because apt retains no copy of a package that was
    /// installed from a file.
    static func repackInstalledPackage(into file: String) throws(CommandError) {
        let tree: String = file + ".tree"
        _ = try? removeTree(tree)
        defer { _ = try? removeTree(tree) }
        let run: ExternalToolResult = try run(["sh", "-ec", packingScript, "sh", name, tree, file])
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot save the installed package as \(file): \(run.lastFailure)",
                fix: "check the directory's free space")
        }
    }

    /// The script that repacks the package. It skips missing files, because dpkg also lists those that its settings exclude, such
    /// as manual pages.
    private static let packingScript = """
        umask 022
        mkdir -p -- "$2/DEBIAN"
        dpkg-query --listfiles "$1" | while IFS= read -r path; do
            if [ -d "$path" ]; then mkdir -p -- "$2$path"
            elif [ -e "$path" ] || [ -L "$path" ]; then ln -P -- "$path" "$2$path" 2>/dev/null || cp -a -- "$path" "$2$path"
            fi
        done
        for part in $(dpkg-query --control-list "$1"); do
            cp -p -- "$(dpkg-query --control-path "$1" "$part")" "$2/DEBIAN/$part"
        done
        dpkg-query --status "$1" | sed '/^Status:/d; /^Config-Version:/d' >"$2/DEBIAN/control"
        TMPDIR=${2%/*} dpkg-deb --root-owner-group -Znone --build "$2" "$3"
        """

    /// Runs a command through env(1).
    ///
    /// - Parameter words: the command, which may begin with `NAME=value` variables.
    private static func run(_ words: [String]) throws(CommandError) -> ExternalToolResult {
        // dpkg refuses to work without root's directories on the PATH.
        let searchPath: String = getenv("PATH").map { String(cString: $0) } ?? "/usr/bin:/bin"
        return try ExternalToolResult.run(
            ["env", "PATH=\(searchPath):/usr/sbin:/sbin", "DEBIAN_FRONTEND=noninteractive"] + words)
    }
}

extension ExternalToolResult {
    fileprivate var outputLines: [String] {
        output.split(separator: 10, omittingEmptySubsequences: false).map {
            String(decoding: $0, as: UTF8.self)
        }
    }
}
