// A release as a single file, for a machine that has no mesh yet: a Debian package, or an archive of the files that `make
// install` wrote.

import Glibc
import HostSupport
import SystemIO

package struct ReleaseArchive {
    /// The packages that are installed along with an installation from source. Compare the Debian package's lists in `Deploy/deb`.
    static let dependencies =
        "libsodium23 libnl-route-3-200 libslirp0 curl uidmap skopeo umoci liblua5.1-0 lua-cjson"

    private let debianPackage: DebianPackage?
    /// The PREFIX of `make install`; nil for a package, and for executables that aren't installed.
    private let prefix: String?
    private let digest: String?
    private let scratch: String
    private var packed: String?

    /// - Parameters:
    ///   - package: the path of a Debian package; nil to use this host's installation.
    ///   - scratch: a directory in which to create the file.
    package init(package: String?, scratch: String) throws(CommandError) {
        (self.scratch, packed) = (scratch, package)
        let own: String = ProgramSearch.ownDirectory + "/mesh"
        digest = package == nil ? try ReleaseFileHandle(own).digest : nil
        debianPackage =
            try package.map { (file) throws(CommandError) in try DebianPackage(file: file) }
            ?? (DebianPackage.isOwnedByPackage(own) ? DebianPackage.installed : nil)
        let above: String = FilePath.directory(of: ProgramSearch.ownDirectory)
        prefix = debianPackage == nil && FileStatus(above + "/share/mesh/installed") != nil ? above : nil
    }

    /// Returns whether another machine already has this release.
    ///
    /// - Parameter facts: the properties collected from that machine.
    package func isInstalled(onMachineWithProperties facts: [String: String]) -> Bool {
        guard let found = facts["digest"] else { return false }
        return found == digest || debianPackage.map { facts["package"] == "installed \($0.version)" } == true
    }

    package func checkCompatibility(_ facts: [String: String], of machine: String) throws(CommandError) {
        guard let architecture = facts["architecture"] else {
            throw CommandError(
                "\(machine) has no apt",
                fix: "install mesh there with make install, then use mesh invite and mesh join")
        }
        var own = utsname()
        uname(&own)
        let processor: String = withUnsafeBytes(of: own.machine) {
            String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self)
        }
        guard debianPackage.map({ $0.architecture == architecture }) ?? (facts["processor"] == processor)
        else {
            throw CommandError(
                "\(machine) is \(architecture), but this release is for "
                    + "\(debianPackage?.architecture ?? processor)",
                fix: "add --package FILE, with a package built by make deb on that architecture")
        }
        guard debianPackage != nil || prefix == "/usr/local" && facts["digest"] == nil else {
            throw CommandError(
                facts["digest"] == nil
                    ? "this mesh was not installed from a package or in /usr/local"
                    : "\(machine) has a different build of mesh",
                fix: "build a package with make deb, and add --package FILE")
        }
    }

    /// Returns the path of the release file. If no package was given, the first call packs this installation.
    package mutating func archivePathPackingIfNeeded() throws(CommandError) -> String {
        if let packed { return packed }
        let path: String = scratch + "/release"
        if let prefix {
            let run: ExternalToolResult = try ExternalToolResult.run([
                "tar", "--create", "--file", path, "--directory", prefix, "--no-recursion", "--files-from",
                prefix + "/share/mesh/installed",
            ])
            guard run.hasSucceeded else {
                throw CommandError("cannot archive \(prefix): \(run.lastFailure)", fix: "add --package FILE")
            }
        } else {
            try DebianPackage.repackInstalledPackage(into: path)
        }
        packed = path
        return path
    }

    /// The shell script that installs the release as root, given the file as its argument. It first repairs dpkg, which an
    /// earlier attempt may have interrupted.
    package var installScript: String {
        let apt = "apt-get -q -y -o DPkg::Lock::Timeout=600"
        let begin = "dpkg --configure -a || true; \(apt) update || true; "
        guard let prefix else { return begin + "\(apt) install --reinstall \"$1\"" }
        return begin + "\(apt) install \(ReleaseArchive.dependencies); "
            + "tar --extract --no-same-owner --file \"$1\" --directory \(prefix); \(prefix)/lib/mesh/settle install"
    }
}
