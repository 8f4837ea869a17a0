// Implements `mesh hosts add`: checks a machine over ssh, installs this release on it, and joins it to the domain. Steps that are
// already complete are skipped.
//
// Theory of operation
//
//   The installation and the join write their output to a file on the machine, and hold a lock. A broken connection therefore
//   doesn't abort them, and the next attempt waits for them. The join token is passed on standard input.

import Agent
import AgentLogic
import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

struct HostsAdd: Command {
    static let configuration = CommandConfiguration(
        commandName: "add", abstract: "Install mesh on machines over SSH, and add them to the domain.",
        discussion: """
            Each machine needs Debian, and a user who is root or can use sudo. mesh runs as that user. The \
            command is safe to repeat, and resumes where it stopped. The first five hosts become managers, \
            as with mesh invite --managers.

            Exit codes: 0 all machines have joined; 1 a machine has not joined.
            """)

    @Argument(
        help: ArgumentHelp(
            "One or more machines: [USER@]MACHINE[:PORT], or a host from your SSH config.",
            valueName: "machine"))
    var machines: [String]

    @Option(help: "The machine's name in the domain (default: its hostname).") var name: String?
    @Option(
        help: ArgumentHelp(
            "Debian package of mesh to install (default: the local installation).", valueName: "file"),
        completion: .file())
    var package: String?
    @Option(help: "Address at which the machines can reach this host, as for mesh invite.") var address:
        [String] = []
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard name == nil || machines.count == 1 else {
            throw ValidationError("--name requires a single machine")
        }
        if let name, !WorkloadName.isDNSLabel(name) {
            throw ValidationError("invalid --name \(name): use a single label of a-z, 0-9 and -")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let hosts: [SSHHost] = try machines.map { try SSHHost($0) }
        // Use a short directory path, because the length of ssh's control socket path is limited.
        var template: [CChar] = Array("/tmp/mesh-add.XXXXXX".utf8CString)
        guard let made = mkdtemp(&template) else { throw FileWriteErrors.unwritable("/tmp") }
        let scratch = String(cString: made)
        defer { _ = try? removeTree(scratch) }
        var release = try ReleaseArchive(package: package, scratch: scratch)
        var added: [JSON] = []
        for host in hosts {
            let machine = RemoteHostInstaller(host, sharing: scratch + "/ssh", isQuiet: options.json)
            defer { machine.closeConnection() }
            try machine.install(&release)
            let joined: String =
                try machine.hostNameInDomain(options.directories.paths) ?? joinMachineToDomain(machine)
            try waitForHeartbeat(from: joined)
            machine.printProgress("joined as host \(joined)")
            added.append(.object(["machine": .text(host.name), "host": .text(joined)]))
        }
        return CommandOutput(text: options.json ? "\(JSON.object(["added": .list(added)]))\n" : "")
    }

    private func joinMachineToDomain(_ machine: RemoteHostInstaller) throws -> String {
        let invitation: CommandOutput = try Invitation(
            addresses: address, managers: true, directories: options.directories.value, isJSON: true
        ).issueToken()
        UserNotices.send(invitation.warning)
        try machine.joinDomain(
            token: JSON(parsing: Array(invitation.text.utf8))?["code"].text ?? "", as: name)
        guard let joined = try machine.hostNameInDomain(options.directories.paths) else {
            throw CommandError("\(machine.name) hasn't joined", fix: "run this command again")
        }
        return joined
    }

    private func waitForHeartbeat(from name: String) throws {
        let hosts: DomainHosts = try DomainHosts.connectOrStart(options.directories.value)
        let isHeard: Bool = try hosts.runner.wait(
            deadline: MonotonicTime.millisecondsExcludingSuspend() + 60_000
        ) {
            () throws(CommandError) in
            try hosts.allHosts().contains { $0.hostStatus.host == name && $0.isAlive }
        }
        guard !isHeard else { return }
        throw CommandError(
            "\(name) has joined, but no heartbeat was received from it",
            fix: "open port 7400/tcp on both hosts, and run mesh check there; a removed host needs mesh "
                + "join --leave"
        )
    }

    /// The hidden subcommand that makes a machine report whether it is in a given domain, and start participating if so.
    static let memberSubcommand = "take-part-in"

    static func reportMembership(of domain: String) throws {
        let directories = try DirectoryOptions.parse([])
        guard let files = try StoredTrustState(directories.paths), files.bundle.id.description == domain,
            HostMembership.issuerCertificateNeedingRenewal(files) == nil,
            let name = ImageServerWorkload.localHostName(directories.paths)
        else { return }
        _ = try RunningNodeClient(directories.value)
        DomainSchedulingMembership.joinSchedulingIfPermitted(directories)
        try StandardOutput.write(Array("host=\(name)\n".utf8))
    }
}
