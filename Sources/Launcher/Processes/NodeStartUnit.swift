// The node as a unit of systemd's, where it is installed: so it is in nobody's control group but its own, and no
// limit or end of the service that happened to be first is the node's.

import Glibc

enum NodeStartUnit {
    private static let name = "mesh-node.service"
    /// The unit runs without these variables, so it can't be the node of other directories, or of a test.
    private static let foreign = [
        "MESH_RUNTIME_DIR", "MESH_STATE_DIR", "MESH_CONFIG_DIR", "MESH_CACHE_DIR", "MESH_LEAF_SECONDS",
        "XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME", OwnEnvironment.moreName,
    ]

    /// - Returns: whether the service manager has started it; where not, somebody else must.
    static func start() -> Bool {
        let isRoot = geteuid() == 0
        let session = Directories.environment("XDG_RUNTIME_DIR") ?? ""
        guard !foreign.contains(where: { Directories.environment($0) != nil }),
            Directories.exists(isRoot ? "/run/systemd/private" : session + "/systemd/private"),
            directories(isRoot ? "system" : "user").contains(where: { Directories.exists("\($0)/\(name)") }),
            case .found(let systemctl) = Programs.search(SystemText("systemctl"))
        else { return false }
        var output: [UInt8] = []
        let words = [systemctl.description] + (isRoot ? [] : ["--user"]) + ["start", name]
        guard let status = try? Spawn.run(words, isSilent: true, output: &output) else { return false }
        return WaitStatus(raw: status) == .exited(code: 0)
    }

    private static func directories(_ kind: String) -> [String] {
        ["/etc", "/usr/local/lib", "/usr/lib", "/lib"].map { "\($0)/systemd/\(kind)" }
    }
}
