import Glibc
import SystemIO

/// A systemd unit of mesh: a system unit for root, and a user unit for all other users.
package struct SystemdServiceUnit {
    package let name: String
    package let isRoot = geteuid() == 0
    package let user: String
    package let home: String

    package init(_ name: String) {
        self.name = name
        let entry = getpwuid(geteuid())
        user = entry.map { String(cString: $0.pointee.pw_name) } ?? "\(geteuid())"
        home = entry.map { String(cString: $0.pointee.pw_dir) } ?? "/"
    }

    package var isInstalled: Bool {
        let kind = isRoot ? "system" : "user"
        return ["/etc", "/usr/local/lib", "/usr/lib", "/lib"].contains {
            access("\($0)/systemd/\(kind)/\(name)", F_OK) == 0
        }
    }

    /// Whether lingering is enabled, so that the user's units keep running without a login.
    package var isLingerEnabled: Bool { access("/var/lib/systemd/linger/\(user)", F_OK) == 0 }

    /// Runs systemctl, and returns whether it succeeded.
    package func runSystemctl(_ words: [String]) -> Bool {
        let searchPath = getenv("PATH").map { String(cString: $0) } ?? ""
        guard let program = ProgramSearch.findExecutable("systemctl", directory: "/", searchPath: searchPath)
        else {
            return false
        }
        return ChildProcess([program] + (isRoot ? [] : ["--user"]) + words).run() == 0
    }
}
