// An SSH or GPG agent of the user's login session, whose socket is in a directory that is hidden from the workload.
//
// A one-off command can use the agents, just as it can use the user's files. By default, a workload with a name or a published
// port can't use them, because an intruder could then use unlocked keys. Such a workload sees a dummy socket in place of each
// agent. When a program connects to the dummy socket, the workload's init process prints the flag that grants access. None of
// this applies to mesh's own workloads or to workloads that run from an image.

import Glibc
import Identity
import SystemIO
import Workloads

package struct SSHOrGPGAgent: Equatable, Sendable {
    /// `ssh-agent` or `gpg-agent`.
    let name: String
    /// The real path of the agent's socket.
    let socket: String
    /// The directory that contains the socket and is hidden from the workload.
    let mask: String
    var isAdmitted = false
}

extension PathMaskPlan {
    mutating func addSSHAndGPGAgentSockets(_ configuration: WorkloadConfiguration, account: UnixAccount) {
        guard configuration.images.isEmpty, !IdentityPattern.meshOwn.matches(configuration.workload) else {
            return
        }
        let isCommand = !configuration.isNamed && configuration.publish.isEmpty
        // GnuPG uses a socket directory `d.HASH` for each keyring outside ~/.gnupg.
        let gnupg = "/run/user/\(account.userID)/gnupg"
        let keyrings =
            [gnupg]
            + FileBytes.entryNames(inDirectory: gnupg).filter { $0.hasPrefix("d.") }.map { "\(gnupg)/\($0)" }
        let candidates =
            (MeshDirectorySetup.environmentVariable("SSH_AUTH_SOCK").map { [("ssh-agent", $0)] } ?? [])
            + keyrings.map { ("gpg-agent", $0 + "/S.gpg-agent") }
        for (name, candidate) in candidates {
            var status = stat()
            guard let (path, _) = PathMaskPlan.realPathAndKind(candidate), stat(path, &status) == 0,
                status.st_mode & S_IFMT == S_IFSOCK, status.st_uid == account.userID,
                let mask = directories.first(where: { PathMaskPlan.isPathWithin(directory: $0, path: path) })
            else { continue }
            let given = binds.first { PathMaskPlan.isPathWithin(directory: $0.target, path: path) }
            // Skip an agent whose socket is in a directory that the config lists under `sockets`, because the workload sees such
            // a directory exactly as it is on the host.
            if let given, given.target != path { continue }
            if isCommand, given == nil { binds.append(BindMount(path, at: path, isReadOnly: false)) }
            agents.append(
                SSHOrGPGAgent(name: name, socket: path, mask: mask, isAdmitted: isCommand || given != nil))
        }
    }
}

/// The dummy sockets on which init listens in place of the SSH and GPG agents that are hidden from the workload.
struct DummyAgentSockets {
    /// The SSH and GPG agents that are hidden from the workload, keyed by the dummy socket that listens in each agent's place.
    /// `directory` is a descriptor of the socket's directory.
    private var waiting: [Int32: (agent: SSHOrGPGAgent, directory: Int32)] = [:]

    var listeners: [Int32] { Array(waiting.keys) }

    /// Creates dummy sockets in place of the agents that the workload may not use. Must be called after the mounts that hide the
    /// host's directories are in place.
    init(_ agents: [SSHOrGPGAgent] = []) {
        for agent in agents {
            // Create the socket's parent directories with mode 0700, because gpg rejects a directory that others can enter.
            var directory = agent.mask
            for part in agent.socket.utf8.dropFirst(directory.utf8.count).split(separator: UInt8(ascii: "/"))
                .dropLast()
            {
                directory += "/" + String(decoding: part, as: UTF8.self)
                mkdir(directory, 0o700)
                chmod(directory, 0o700)
            }
            guard !agent.isAdmitted else { continue }
            if let listener = Socket.makeListening(at: agent.socket, backlog: 1, isBlocking: true) {
                waiting[listener] = (agent, open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC))
            }
        }
    }

    /// Prints a hint after a program has connected to `listener`, and deletes that dummy socket so that the program can start its
    /// own agent.
    mutating func printHintAndRemoveSocket(listener: Int32) {
        guard let (agent, directory) = waiting.removeValue(forKey: listener) else { return }
        StandardStreams.printError(
            "the session's \(agent.name) is hidden from a workload that has a name or publishes a port; "
                + "to let it use your keys, add --socket \(agent.socket)")
        // Unlink the dummy socket through the saved directory descriptor. In init's current mount namespace, the full path leads
        // to the real agent's socket.
        unlinkat(directory, String(agent.socket.dropFirst(Directory.parent(of: agent.socket).count + 1)), 0)
        close(directory)
        close(listener)
    }
}
