// Runs a command on the machine given by `MESH_HOST=ssh://USER@MACHINE`, using this machine's files, ports and terminal.

import Applications
import ArgumentParser
import CLinuxShims
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

struct RemoteCommand {
    /// The environment variable that tells a remote command to exit when its ssh connection closes.
    private static let tiedVariable = "MESH_ENDS_WITH_SSH"

    /// Whether another machine has sent this command with `tiedVariable` set. The value is cached, because `exitOnDisconnect`
    /// unsets that variable.
    static let isReceived: Bool = getenv(tiedVariable) != nil

    let host: SSHHost
    let words: [String]

    /// Runs the command on the remote machine, and exits. Returns instead if the command must run locally, as `mesh cp`, `mesh
    /// completion` and `mesh help` do.
    func run(_ command: any ParsableCommand) throws {
        try RemoteCommand.requireUTF8Arguments()
        if let restart = command as? Restart, let project = try ProjectNameQualifier(.current()),
            restart.names.isEmpty || restart.names.contains(where: { $0.hasPrefix(project.namespace + "/") })
        {
            let request = ParsedProjectCommand(verb: .restart, directories: restart.options.directories.value)
            try RemoteProjectRequest.sendEditedFilesBeforeRestart(for: request, to: host)
        }
        switch command {
        case is Completion, is Cp: return
        case let forward as Forward: try run(forward)
        case let page as Page:
            let port: UInt16 = try page.port ?? RemoteCommand.freePort()
            try execOverSSH(
                words + ["--port", "\(port)"],
                options: RemoteCommand.sshPortForwardOptions(
                    localEndpoint: "127.0.0.1:\(port)", remotePort: port))
        case let exec as Exec: try run(exec)
        case let prune as PruneDocker where prune.project == nil:
            try execOverSSH(
                words + [try ManagedNames.requireCurrentComposeProject().identity.writtenName],
                options: sshStreamOptions(readsInput: false)
            )
        case is Stop where (command as? Stop)?.names.isEmpty == true,
            is Restart where (command as? Restart)?.names.isEmpty == true:
            try execOverSSH(
                words + [try ManagedNames.currentProjectWildcardPattern()],
                options: sshStreamOptions(readsInput: false))
        case is Stop, is Restart, is Rm, is Rollback, is Logs:
            try execOverSSH(
                try words.prefix(1) + words.dropFirst().flatMap(RemoteCommand.expandedWorkloadNames),
                options: sshStreamOptions(readsInput: false))
        default:
            // Run commands that aren't mesh's locally, such as ArgumentParser's built-in help command.
            guard CommandHelpListings.allCommands().contains(where: { $0.command == type(of: command) })
            else {
                return
            }
            try execOverSSH(
                words,
                options: sshStreamOptions(
                    readsInput: command is Join || command is ImagePull
                        || words.contains("-")))
        }
    }

    /// Throws if an argument isn't valid UTF-8, because it would be altered on its way to the remote machine.
    private static func requireUTF8Arguments() throws(CommandError) {
        for index in 1..<Int(CommandLine.argc) {
            guard let word = CommandLine.unsafeArgv[index], String(validatingCString: word) == nil else {
                continue
            }
            throw CommandError(
                "argument \(index) isn't UTF-8, and can't be sent to \(SSHHost.variable) unchanged",
                fix: "run the command on that machine", exitCode: 64)
        }
    }

    private func run(_ exec: Exec) throws -> Never {
        let own: [String: String] = ProcessEnvironment.environment()
        let variables: [String] = (exec.env + [FileTransfer.variableName]).compactMap { name in
            own[name].map { "\(name)=\($0)" }
        }
        // Strip `-T`, which earlier releases don't know, along with the terminal options that `-T` cancels. Without those
        // options, no terminal is allocated.
        let options: [String] = words.dropLast(exec.command.count + 1).compactMap { word in
            guard exec.noTerminal else { return word }
            if ["--no-tty", "--no-TTY", "--tty"].contains(word) { return nil }
            guard word.hasPrefix("-"), word.dropFirst().allSatisfy("itT".contains) else { return word }
            return word.contains("i") ? "-i" : nil
        }
        let words: [String] = options + words.suffix(exec.command.count + 1)
        guard let offer = exec.makeOnDemandStandardInput() else {
            try execOverSSH(
                words, variables: variables,
                options: [exec.tty ? "-tt" : "-T"] + (exec.interactive ? [] : ["-n"]))
        }
        var ssh = SSHSessionWithPeekedStdin(offer)
        let code: Int32 = try SSHHost.filteringOutLoginScriptOutput {
            SSHHost.exitCode(
                ofWaitStatus: try ssh.runSSH(
                    sshArguments(words, variables: variables + [ssh.variable], options: ["-T"])))
        }
        if !ssh.isSupported, code != SSHHost.failureCode { offer.warnThatHostDropsStandardInput(host.name) }
        exit(code)
    }

    /// Returns ssh's terminal and input options. A terminal merges output and errors, so the remote side gets one only if all
    /// three local streams are terminals.
    private func sshStreamOptions(readsInput: Bool) -> [String] {
        [STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO].allSatisfy { isatty($0) == 1 }
            && tcgetpgrp(STDIN_FILENO) == getpgrp()
            ? ["-t"] : readsInput ? ["-T"] : ["-T", "-n"]
    }

    private func execOverSSH(_ words: [String], variables: [String] = [], options: [String]) throws -> Never {
        let ssh: [String] = sshArguments(words, variables: variables, options: options)
        guard options.contains("-T") else { ChildProcess.execute(ssh, environment: mesh_environment()) }
        exit(
            try SSHHost.filteringOutLoginScriptOutput {
                let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGTERM) {
                    ChildProcess.execute(ssh, environment: mesh_environment())
                }
                guard let child else { throw SSHHost.startFailure }
                return SSHHost.exitCode(ofWaitStatus: ChildProcess.wait(for: child))
            })
    }

    private func sshArguments(_ words: [String], variables: [String], options: [String]) -> [String] {
        // Lower ssh's log level, because it would otherwise print a message at the end of each terminal session.
        let quiet: [String] = options.contains { $0.hasPrefix("-t") } ? ["-o", "LogLevel=ERROR"] : []
        return host.commandLine(
            ofMesh: words, variables: variables + RemoteCommand.remoteEnvironment(endingWithConnection: true),
            marksOutput: options.contains("-T"), options: options + quiet)
    }

    /// Returns the environment variables that tell the remote `mesh` when to exit, and which exit codes to use.
    static func remoteEnvironment(endingWithConnection: Bool) -> [String] {
        (endingWithConnection ? ["\(tiedVariable)=1"] : [])
            + (ExitCodes.followCompose ? ["\(ExitCodes.composeVariable)=1"] : [])
    }

    /// Returns the names of the workloads that `word` defines if it is a local file, and otherwise `word` itself. A word counts
    /// as a file only if it contains `.` or `/`, or is `Procfile`.
    private static func expandedWorkloadNames(_ word: String) throws -> [String] {
        guard FileStatus(word)?.isDirectory == false,
            word.contains(where: "./".contains) || word == "Procfile"
        else {
            return [word]
        }
        return try ApplyInputFiles([word], trustDomain: nil, isForOtherHost: true).workloads.map(
            \.spec.workload.description)
    }

    // MARK: Port forwarding

    private static func sshPortForwardOptions(localEndpoint place: String, remotePort port: UInt16)
        -> [String]
    {
        ["-T", "-n", "-o", "ExitOnForwardFailure=yes", "-L", "\(place):127.0.0.1:\(port)"]
    }

    private static func freePort() throws(CommandError) -> UInt16 {
        guard let (listener, port) = Socket.openTCPListener(onPort: 0, isLoopback: true) else {
            throw CommandError(
                "cannot listen on any port: \(errorText(errno))", fix: "specify a port with --port")
        }
        close(listener)
        return port
    }

    private func run(_ forward: Forward) throws -> Never {
        var words: [String] = ["forward"] + (forward.identity.map { ["--as", $0] } ?? [])
        words += (forward.options.json ? ["--json"] : []) + forward.options.directories.arguments
        var options: [String] = []
        let opened: [ForwardedPortListener] = try forward.ports.map {
            try ForwardedPortListener(ForwardedPort(parsing: $0, namespace: "default"))
        }
        // Choose remote ports below the kernel's ephemeral port range.
        let first = UInt16.random(in: 20_000..<32_000)
        for (index, (text, port)) in zip(forward.ports, opened).enumerated() {
            close(port.listener)
            let there: UInt16 = first + UInt16(index)
            words += ["--shown", "\(port.forwarded.address) \(port.port)"]
            words.append("\(there):" + text.split(separator: ":").suffix(2).joined(separator: ":"))
            options += RemoteCommand.sshPortForwardOptions(
                localEndpoint: port.endpointText, remotePort: there)
        }
        try execOverSSH(words, options: options)
    }

    // MARK: Projects

    func run(_ request: ParsedProjectCommand) throws {
        try RemoteCommand.requireUTF8Arguments()
        if request.verb == .run { try runOneOffCommand(request) }
        let project = try RemoteProjectRequest(request, to: host, words: words)
        if request.verb == .apply {
            DockerImageSync.warnAboutUnsentDockerImages(project.files.workloads, request)
        }
        let attachment: ForegroundComposeUp? =
            request.followsOutput ? try ForegroundComposeUp(request, project.files) : nil
        let (code, output): (Int32, [UInt8]) =
            try project.sendRequestAndFiles() ?? (LegacyRemoteHost(project).sendProjectCommand(), [])
        try StandardOutput.write(output)
        guard code == 0 else { throw ExitCode(ExitCodes.exitCodeAdjustedForCompose(code)) }
        try attachment?.run()
    }

    private func runOneOffCommand(_ given: ParsedProjectCommand) throws -> Never {
        let options: [String] = given.has(.noTerminal) ? ["-T"] : sshStreamOptions(readsInput: true)
        guard let request = try OneOffRunPreparer.projectDefiningService(for: given, nil)?.request else {
            try execOverSSH(words, options: options)
        }
        let project = try RemoteProjectRequest(request, to: host, words: [])
        guard let (code, output) = try project.sendRequestAndFiles() else {
            let name: WorkloadName = try LegacyRemoteHost(project).requireFilesMatchAppliedVersion()
            let place: [String] =
                (request.has(.local) ? ["--local"] : []) + (request.host.map { ["--host", $0] } ?? [])
            try execOverSSH(
                ["run"] + place + request.directories.arguments + [name.description] + request.command,
                options: options)
        }
        guard code == 0 else { exit(ExitCodes.exitCodeAdjustedForCompose(code)) }
        try execOverSSH(
            [PreparedOneOffRun.subcommand, String(decoding: output.dropLast(), as: UTF8.self)],
            options: options)
    }

    // MARK: Remote side

    /// Arranges for this process to get SIGHUP when its ssh connection closes. Without a terminal, sshd sends no signal, so a
    /// command that writes nothing would keep running.
    static func exitOnDisconnect() {
        guard isReceived else { return }
        unsetenv(tiedVariable)
        guard isatty(STDOUT_FILENO) == 0 else { return }
        let parent: pid_t = getpid()
        let end: Int32 = mesh_pidfd_open(parent)
        guard end >= 0 else { return }
        defer { close(end) }
        // Detach the watching process, because `mesh run` replaces this process with a launcher, which waits for all its children.
        ChildProcess.forkDetached {
            var sources: [Poll.Source] = [Poll.Source(STDOUT_FILENO, events: 0), .input(end)]
            if Poll.wait(for: &sources) == .ready, Poll.pendingEvents(of: .input(end)) == 0 {
                kill(parent, SIGHUP)
            }
            return 0
        }
    }
}
