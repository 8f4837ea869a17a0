// `MESH_HOST=ssh://USER@MACHINE`: the command runs on that machine, and its files, ports and terminal are here.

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
    /// Set for a command that is to end with its ssh connection.
    private static let tiedVariable = "MESH_ENDS_WITH_SSH"

    /// Whether another machine has sent this command. `endWithConnection` clears the variable.
    static let isReceived: Bool = getenv(tiedVariable) != nil

    let host: SSHHost
    let words: [String]

    /// Returns only for commands that run here, and call others for their work.
    func run(_ command: any ParsableCommand) throws {
        try RemoteCommand.refuseBinaryArguments()
        switch command {
        case is Completion, is Cp: return
        case let run as Run: try self.run(run)
        case let up as Up: try run(up)
        case let project as any ProjectCommand:
            exit(try send(try RemoteProject(project.request, to: host, words: words)))
        case let forward as Forward: try run(forward)
        case let page as Page:
            let port: UInt16 = try page.port ?? RemoteCommand.freePort()
            execute(
                words + ["--port", "\(port)"], options: RemoteCommand.tunnel("127.0.0.1:\(port)", to: port))
        case let exec as Exec: try run(exec)
        case is Stop where (command as? Stop)?.names.isEmpty == true,
            is Restart where (command as? Restart)?.names.isEmpty == true:
            execute(words + [try ManagedNames.wholeProject()], options: streams(readsInput: false))
        case is Stop, is Restart, is Rm, is Rollback, is Logs:
            execute(
                try words.prefix(1) + words.dropFirst().flatMap(RemoteCommand.workloads),
                options: streams(readsInput: false))
        default:
            // ArgumentParser has a command of its own for help.
            guard CommandList.all().contains(where: { $0.command == type(of: command) }) else { return }
            execute(
                words,
                options: streams(
                    readsInput: command is Join || command is ImagePull
                        || words.contains("-")))
        }
    }

    /// A byte that isn't UTF-8 would arrive as another character.
    private static func refuseBinaryArguments() throws(CommandError) {
        for index in 1..<Int(CommandLine.argc) {
            guard let word = CommandLine.unsafeArgv[index], String(validatingCString: word) == nil else {
                continue
            }
            throw CommandError(
                "argument \(index) isn't UTF-8, and can't be sent to \(SSHHost.variable) unchanged",
                fix: "type the command on that machine", exitCode: 64)
        }
    }

    private func run(_ exec: Exec) throws -> Never {
        let own: [String: String] = ProcessEnvironment.environment()
        let variables: [String] = exec.env.compactMap { name in own[name].map { "\(name)=\($0)" } }
        // Earlier releases don't know -T, and have no terminal without it either.
        let options: [String] = words.dropLast(exec.command.count + 1).compactMap { word in
            guard exec.noTerminal else { return word }
            if ["--no-tty", "--no-TTY", "--tty"].contains(word) { return nil }
            guard word.hasPrefix("-"), word.dropFirst().allSatisfy("itT".contains) else { return word }
            return word.contains("i") ? "-i" : nil
        }
        let words: [String] = options + words.suffix(exec.command.count + 1)
        guard let offer = exec.inputOffer() else {
            execute(
                words, variables: variables,
                options: [exec.tty ? "-tt" : "-T"] + (exec.interactive ? [] : ["-n"]))
        }
        var ssh = OfferingSSH(offer)
        let code: Int32 = SSHHost.exitCode(
            of: try ssh.run(sshWords(words, variables: variables + [ssh.variable], options: ["-T"])))
        if !ssh.isSupported, code != SSHHost.failureCode { offer.warnOfLoss(on: host.name) }
        exit(code)
    }

    /// A terminal has one stream for output and errors, so the other side gets one only where all three are this one's.
    private func streams(readsInput: Bool) -> [String] {
        [STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO].allSatisfy { isatty($0) == 1 }
            && tcgetpgrp(STDIN_FILENO) == getpgrp()
            ? ["-t"] : readsInput ? ["-T"] : ["-T", "-n"]
    }

    private func execute(_ words: [String], variables: [String] = [], options: [String]) -> Never {
        ChildProcess.execute(
            sshWords(words, variables: variables, options: options), environment: mesh_environment())
    }

    private func sshWords(_ words: [String], variables: [String], options: [String]) -> [String] {
        // ssh would end each session at a terminal with a line of its own.
        let quiet: [String] = options.contains { $0.hasPrefix("-t") } ? ["-o", "LogLevel=ERROR"] : []
        return host.words(
            ofMesh: words, variables: variables + ["\(RemoteCommand.tiedVariable)=1"],
            options: options + quiet)
    }

    /// The names of the workloads in a file here; any other word as it is.
    private static func workloads(in word: String) throws -> [String] {
        guard FileStatus(word)?.isDirectory == false,
            word.contains(where: "./".contains) || word == "Procfile"
        else {
            return [word]
        }
        return try AppliedFiles([word], trustDomain: nil, isForOtherHost: true).workloads.map(
            \.spec.workload.description)
    }

    // MARK: Ports

    private static func tunnel(_ place: String, to port: UInt16) -> [String] {
        ["-T", "-n", "-o", "ExitOnForwardFailure=yes", "-L", "\(place):127.0.0.1:\(port)"]
    }

    private static func freePort() throws(CommandError) -> UInt16 {
        guard let (listener, port) = Socket.listening(onPort: 0, isLoopback: true) else {
            throw CommandError("no port can be listened on: \(errorText(errno))", fix: "name one by --port")
        }
        close(listener)
        return port
    }

    private func run(_ forward: Forward) throws -> Never {
        var words: [String] = ["forward"] + (forward.identity.map { ["--as", $0] } ?? [])
        words += (forward.options.json ? ["--json"] : []) + forward.options.directories.arguments
        var options: [String] = []
        let opened: [OpenedPort] = try forward.ports.map {
            try OpenedPort(ForwardedPort(parsing: $0, namespace: "default"))
        }
        // Below the ports that the kernel gives out.
        let first = UInt16.random(in: 20_000..<32_000)
        for (index, (text, port)) in zip(forward.ports, opened).enumerated() {
            close(port.listener)
            let there: UInt16 = first + UInt16(index)
            words += ["--shown", "\(port.forwarded.address) \(port.port)"]
            words.append("\(there):" + text.split(separator: ":").suffix(2).joined(separator: ":"))
            options += RemoteCommand.tunnel(port.place, to: there)
        }
        execute(words, options: options)
    }

    // MARK: Projects

    private func send(_ project: RemoteProject) throws -> Int32 {
        guard let (code, output) = try project.send() else { return try EarlierServer(project).send() }
        try StandardOutput.write(output)
        return code
    }

    private func run(_ up: Up) throws -> Never {
        let begin: Int = monotonicMilliseconds()
        let project = try RemoteProject(up.request, to: host, words: words)
        let code: Int32 = try send(project)
        guard code == 0, !up.isDetached else { exit(code) }
        try up.attach(to: project.files, since: begin) { names in
            let stop: [String] = ["stop"] + up.options.directories.arguments + names.map(\.description)
            guard ChildProcess(host.words(ofMesh: stop, options: ["-T", "-n"])).run() == 0 else {
                throw ExitCode(1)
            }
        }
        exit(0)
    }

    private func run(_ run: Run) throws -> Never {
        let options: [String] = streams(readsInput: true)
        guard let request = try RunPreparation.project(for: run.request, nil)?.request else {
            execute(words, options: options)
        }
        let project = try RemoteProject(request, to: host, words: [])
        guard let (code, output) = try project.send() else {
            let name: WorkloadName = try EarlierServer(project).unchangedWorkload()
            let place: [String] =
                (run.hosts.local ? ["--local"] : []) + (run.hosts.host.map { ["--host", $0] } ?? [])
            execute(
                ["run"] + place + run.directories.arguments + [name.description] + run.command,
                options: options)
        }
        guard code == 0 else { exit(code) }
        execute(
            [PreparedRun.subcommand, String(decoding: output.dropLast(), as: UTF8.self)], options: options)
    }

    // MARK: On the other machine

    /// Without a terminal sshd sends no signal when its connection ends, and a command that writes nothing would stay.
    static func endWithConnection() {
        guard isReceived else { return }
        unsetenv(tiedVariable)
        guard isatty(STDOUT_FILENO) == 0 else { return }
        let parent: pid_t = getpid()
        _ = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            if Poll.wait(for: Poll.Source(STDOUT_FILENO, events: 0), milliseconds: -1) == .ready {
                kill(parent, SIGHUP)
            }
            return 0
        }
    }
}
