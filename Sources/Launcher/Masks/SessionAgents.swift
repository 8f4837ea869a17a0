// The ssh and gpg agents of the user's session, whose sockets lie under a mask.
//
// A command that the user runs has them, as it has that user's files. A workload that others can call doesn't: it could hand
// the use of unlocked keys to an intruder. In its tree a socket stands in for each agent, and names the flag once a program
// connects.

import Glibc
import Identity
import SystemIO
import Workloads

package struct SessionAgent: Equatable, Sendable {
    /// `ssh-agent` or `gpg-agent`.
    let name: String
    /// A real path under a mask.
    let socket: String
    /// The masked directory above it.
    let mask: String
    var isAdmitted = false
}

extension MaskPlan {
    mutating func addAgents(_ configuration: WorkloadConfiguration, account: Account) {
        guard configuration.images.isEmpty, !IdentityPattern.meshOwn.matches(configuration.workload) else {
            return
        }
        let isCommand = !configuration.isNamed && configuration.publish.isEmpty
        // A keyring in another place than ~/.gnupg has a directory `d.HASH`.
        let gnupg = "/run/user/\(account.userID)/gnupg"
        let keyrings =
            [gnupg] + FileBytes.names(in: gnupg).filter { $0.hasPrefix("d.") }.map { "\(gnupg)/\($0)" }
        let candidates =
            (Directories.environment("SSH_AUTH_SOCK").map { [("ssh-agent", $0)] } ?? [])
            + keyrings.map { ("gpg-agent", $0 + "/S.gpg-agent") }
        for (name, candidate) in candidates {
            var status = stat()
            guard let (path, _) = MaskPlan.look(candidate), stat(path, &status) == 0,
                status.st_mode & S_IFMT == S_IFSOCK, status.st_uid == account.userID,
                let mask = directories.first(where: { MaskPlan.holds($0, path) })
            else { continue }
            let given = binds.first { MaskPlan.holds($0.target, path) }
            // A directory that `sockets` names is the host's own, as it is.
            if let given, given.target != path { continue }
            if isCommand, given == nil { binds.append(Bind(path, at: path, isReadOnly: false)) }
            agents.append(
                SessionAgent(name: name, socket: path, mask: mask, isAdmitted: isCommand || given != nil))
        }
    }
}

/// Init's stand-ins for the agents that the workload doesn't have.
struct AgentNotices {
    /// By listener, each with a descriptor of its socket's directory.
    private var waiting: [Int32: (agent: SessionAgent, directory: Int32)] = [:]

    var listeners: [Int32] { Array(waiting.keys) }

    /// Called once the masks are in place.
    init(_ agents: [SessionAgent] = []) {
        for agent in agents {
            // gpg takes no directory that others may enter.
            var directory = agent.mask
            for part in agent.socket.utf8.dropFirst(directory.utf8.count).split(separator: UInt8(ascii: "/"))
                .dropLast()
            {
                directory += "/" + String(decoding: part, as: UTF8.self)
                mkdir(directory, 0o700)
                chmod(directory, 0o700)
            }
            guard !agent.isAdmitted else { continue }
            if let listener = Socket.listening(at: agent.socket, backlog: 1, isBlocking: true) {
                waiting[listener] = (agent, open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC))
            }
        }
    }

    /// A program has connected. From now on it finds no agent, and may start its own.
    mutating func tell(_ listener: Int32) {
        guard let (agent, directory) = waiting.removeValue(forKey: listener) else { return }
        StandardStreams.printError(
            "the session's \(agent.name) is hidden from a workload that has a name or publishes a port; "
                + "to let it use your keys, add --socket \(agent.socket)")
        // Init is in another mount namespace by now, where that path is the real agent's socket.
        unlinkat(directory, String(agent.socket.dropFirst(Directory.parent(of: agent.socket).count + 1)), 0)
        close(directory)
        close(listener)
    }
}
