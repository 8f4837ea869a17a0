// Starts the node as a systemd unit if one is installed. The node then has its own cgroup, so it isn't affected by the limits or
// the termination of whichever service happened to start it.

import Glibc
import Workloads

enum NodeSystemdUnit {
    private static let name = "mesh-node.service"

    /// Whether the node that the systemd unit starts is suitable for this launch. The unit runs without mesh's environment
    /// variables, so it doesn't suit custom directories or a test. Variables that just name the default directories, as the
    /// runner's variables do, are fine.
    private static var canServeThisLaunch: Bool {
        let account: UnixAccount = .current()
        let unset = (MeshPaths.ownVariables + MeshPaths.sessionVariables).map { ($0, "") }
        return ["MESH_LEAF_SECONDS", MeshProcessEnvironment.moreName].allSatisfy {
            MeshDirectorySetup.environmentVariable($0) == nil
        }
            && MeshDirectorySetup.paths(for: account)
                == MeshDirectorySetup.paths(for: account, overrides: Dictionary(uniqueKeysWithValues: unset))
    }

    /// Whether the unit is installed and can serve this launch, and systemd is running.
    static var isAvailable: Bool {
        let isRoot: Bool = geteuid() == 0
        let session: String = MeshDirectorySetup.environmentVariable("XDG_RUNTIME_DIR") ?? ""
        return canServeThisLaunch
            && MeshDirectorySetup.exists(isRoot ? "/run/systemd/private" : session + "/systemd/private")
            && unitDirectories(isRoot ? "system" : "user").contains {
                MeshDirectorySetup.exists("\($0)/\(name)")
            }
    }

    /// Asks systemd to start the node. Returns false if the unit is unavailable or didn't start; the node must then be started
    /// directly.
    static func start() -> Bool {
        let isRoot = geteuid() == 0
        guard isAvailable, case .found(let systemctl) = ExecutableLocator.search(OSString("systemctl"))
        else {
            return false
        }
        var output: [UInt8] = []
        let words = [systemctl.description] + (isRoot ? [] : ["--user"]) + ["start", name]
        guard let status = try? ProgramSpawner.run(words, isSilent: true, output: &output) else {
            return false
        }
        return WaitStatus(raw: status) == .exited(code: 0)
    }

    private static func unitDirectories(_ kind: String) -> [String] {
        ["/etc", "/usr/local/lib", "/usr/lib", "/lib"].map { "\($0)/systemd/\(kind)" }
    }
}
