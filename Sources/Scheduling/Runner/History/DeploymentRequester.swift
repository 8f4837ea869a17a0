// The user and the command behind a connection to the runner, as far as the kernel reports them.

import Glibc
import SystemIO

struct DeploymentRequester {
    /// The user's name, such as `root`, or `ann as root` under sudo.
    private(set) var user = "unknown"
    /// The command without its arguments, which may contain secrets.
    private(set) var command = "mesh"

    init(at socket: Int32) {
        guard let (process, id) = Socket.peerCredentials(of: socket) else { return }
        func readProcFileStrings(_ file: String) -> [String] {
            (FileBytes.read("/proc/\(process)/\(file)", limit: 1 << 18) ?? []).split(separator: 0)
                .map { String(decoding: $0, as: UTF8.self) }
        }
        user = getpwuid(id).map { String(cString: $0.pointee.pw_name) } ?? "user \(id)"
        if let person = readProcFileStrings("environ").first(where: { $0.hasPrefix("SUDO_USER=") })?
            .dropFirst(10),
            !person.isEmpty, person != user
        {
            user = "\(person.prefix(32)) as \(user)"
        }
        let commands = readProcFileStrings("cmdline").dropFirst()
        let isGroup = ["hosts", "policy", "image", "volume", "trust"].contains(commands.first)
        command = (["mesh"] + commands.prefix(isGroup ? 2 : 1).map { String($0.prefix(32)) }).joined(
            separator: " ")
    }
}
