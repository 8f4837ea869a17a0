// The node as a unit of systemd's, where it is installed: so it is in nobody's control group but its own, and no
// limit or end of the service that happened to be first is the node's.

import Glibc
import Workloads

enum NodeStartUnit {
    private static let name = "mesh-node.service"

    /// The unit runs without mesh's variables, so it can't be the node of other directories, or of a test. The runner names
    /// the usual directories to its children, which makes them no others.
    private static var isResponsible: Bool {
        let account: Account = .current()
        let unset = (MeshPaths.ownVariables + MeshPaths.sessionVariables).map { ($0, "") }
        return ["MESH_LEAF_SECONDS", OwnEnvironment.moreName].allSatisfy {
            Directories.environment($0) == nil
        }
            && Directories.paths(for: account)
                == Directories.paths(for: account, overrides: Dictionary(uniqueKeysWithValues: unset))
    }

    /// Whether the unit is installed and responsible, and its service manager runs.
    static var isAvailable: Bool {
        let isRoot: Bool = geteuid() == 0
        let session: String = Directories.environment("XDG_RUNTIME_DIR") ?? ""
        return isResponsible
            && Directories.exists(isRoot ? "/run/systemd/private" : session + "/systemd/private")
            && directories(isRoot ? "system" : "user").contains { Directories.exists("\($0)/\(name)") }
    }

    /// - Returns: whether the service manager has started it; where not, somebody else must.
    static func start() -> Bool {
        let isRoot = geteuid() == 0
        guard isAvailable, case .found(let systemctl) = Programs.search(SystemText("systemctl")) else {
            return false
        }
        var output: [UInt8] = []
        let words = [systemctl.description] + (isRoot ? [] : ["--user"]) + ["start", name]
        guard let status = try? Spawn.run(words, isSilent: true, output: &output) else { return false }
        return WaitStatus(raw: status) == .exited(code: 0)
    }

    private static func directories(_ kind: String) -> [String] {
        ["/etc", "/usr/local/lib", "/usr/lib", "/lib"].map { "\($0)/systemd/\(kind)" }
    }
}
