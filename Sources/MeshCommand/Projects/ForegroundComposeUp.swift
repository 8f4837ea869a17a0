// Implements the attached phase of `up` without `-d`: follows the services' output until they all exit, one exit aborts the rest,
// or the user presses Ctrl-C.

import Applications
import ArgumentParser
import CLinuxShims
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Planning
import Primitives
import SystemIO
import Workloads

struct ForegroundComposeUp {
    /// The time allowed for the last log lines to arrive after the services have stopped.
    private static let drainMilliseconds: Int = 3_000

    private let request: ParsedProjectCommand
    private let files: ApplyInputFiles
    /// The workloads that this command stops on Ctrl-C or on an abort.
    private let watched: [WorkloadToApply]
    private let shown: [WorkloadName]
    private let begin: Int = MonotonicTime.millisecondsExcludingSuspend()
    private let startTime: WallTime = .current()

    /// Validates the services that the options name. Create this value before making any change, so that a wrong name changes nothing.
    init(_ request: ParsedProjectCommand, _ files: ApplyInputFiles) throws(CommandError) {
        func workloadsNamed(_ option: ProjectRequestOption) throws(CommandError) -> Set<WorkloadName> {
            request.has(option)
                ? Set(try files.workloads(of: request.values(option), withNeeds: false).map(\.spec.workload))
                : []
        }
        (self.request, self.files) = (request, files)
        let started: [WorkloadToApply] = try files.workloads(
            of: request.services, withNeeds: !request.has(.noDeps))
        let isNarrow: Bool = request.lifecycle.followsCompose
        watched = isNarrow ? try files.workloads(of: request.services, withNeeds: false) : started
        let (only, decisive): (Set<WorkloadName>, Set<WorkloadName>) = (
            try workloadsNamed(.attach), try workloadsNamed(.exitCodeFrom)
        )
        if let name = only.union(decisive).subtracting(started.map(\.spec.workload)).min() {
            throw CommandError(
                "\(name) isn't among the services that this command starts",
                fix: "add it to the list of services", exitCode: 64)
        }
        let silent: [WorkloadName] =
            isNarrow
            ? files.compose.map { ComposeProjectSummary($0).services.filter { !$0.isAttached }.workloads }
                ?? [] : []
        let all: [WorkloadName] = (request.has(.attachDependencies) ? started : watched).map(\.spec.workload)
        shown = (only.isEmpty ? Set(all).subtracting(silent) : only).subtracting(
            try workloadsNamed(.noAttach)
        )
        .sorted()
    }

    func run() throws {
        let signals: Int32 = InterceptedSignals.makeSignalDescriptor([SIGINT, SIGTERM])
        let logs: pid_t? = shown.isEmpty ? nil : try followLogs()
        let waiter: pid_t? = request.abortsOnExit ? try forkAbortOnExitWatcher() : nil
        var polled: [Poll.Source] = [signals, (waiter ?? logs).map(mesh_pidfd_open) ?? -1].map(
            Poll.Source.input)
        Poll.wait(for: &polled)
        guard Poll.pendingEvents(of: .input(signals)) != 0 else {
            let status: Int32 = (waiter ?? logs).map { ChildProcess.wait(for: $0) } ?? 0
            if waiter != nil, let logs {
                _ = Poll.wait(
                    for: .input(mesh_pidfd_open(logs)), milliseconds: ForegroundComposeUp.drainMilliseconds)
                ChildProcess.killAndReap(logs)
            }
            throw ExitCode(SSHHost.exitCode(ofWaitStatus: status))
        }
        for case let process? in [logs, waiter] { ChildProcess.killAndReap(process) }
        // Restore the default signal handling, so that a second Ctrl-C exits this command and leaves the remaining services running.
        var received = mesh_signal()
        while mesh_read_signal(signals, &received) == 0 {}
        ChildProcess.resetSignals()
        try stopWatchedServices()
        throw ExitCode(130)
    }

    private func followLogs() throws -> pid_t {
        // For a remote machine, pass `--since` a duration instead of a time, because that machine's clock may differ. The extra
        // second allows for the SSH login.
        let since: String =
            try SSHHost.fromEnvironment() == nil
            ? startTime.rfc3339 : "\((MonotonicTime.millisecondsExcludingSuspend() - begin) / 1_000 + 1)s"
        let form: [String] =
            [request.has(.noLogPrefix) ? "--no-prefix" : "--prefix"]
            + (request.has(.timestamps) ? ["--timestamps"] : [])
            + (request.has(.compose)
                ? Logs.composeStyleLogArguments(
                    for: files.compose.map { ComposeProjectSummary($0).services } ?? []) : [])
        var logs = ChildProcess(
            [try ProgramSearch.requireMeshProgram(), "logs", "--follow", "--since", since] + form
                + request.directories.arguments
                + shown.map(\.description),
            // Redirect standard input to /dev/null. If ssh read from the terminal, Ctrl-C would go to the remote machine instead
            // of to this process.
            descriptors: [.null(STDIN_FILENO)])
        logs.unblocksSignals = true
        guard let process = logs.spawn() else {
            throw CommandError("cannot start mesh logs: \(errorText(errno))", fix: "try again")
        }
        return process
    }

    /// Forks a process that stops the services after the first one exits (or fails, with `--abort-on-container-failure`), and
    /// then exits with the command's exit code.
    private func forkAbortOnExitWatcher() throws -> pid_t {
        guard let outline = files.compose.map(ComposeProjectSummary.init) else {
            throw CommandError(
                "none of the files is a compose file", fix: "specify a compose file", exitCode: 2)
        }
        var wait = ParsedProjectCommand(
            verb: .wait, options: request.options, directories: request.directories)
        let names: [String] = watched.compactMap(\.compose).flatMap(\.services).map(\.service)
        wait.services = names + request.values(.exitCodeFrom).filter { !names.contains($0) }
        let process: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            ExitCodes.exitCode { try ComposeServiceRequest(wait, outline).runLocallyOrOverSSH().emit() }
        }
        guard let process else {
            throw CommandError("cannot start a process: \(errorText(errno))", fix: "try again")
        }
        return process
    }

    private func stopWatchedServices() throws {
        let names: [WorkloadName] = watched.map(\.spec.workload)
        guard let host = try SSHHost.fromEnvironment() else {
            var executor: PlanExecutor = request.makePlanExecutor()
            try executor.planAndExecute(.change(.stop, WorkloadSelection(names), request.lifecycle))
            return try request.matchingDockerComposeConventions(executor.output(json: false)).emit()
        }
        // Use a plain `mesh stop` command line, which a host on release 0.3.0 also understands.
        let words: [String] =
            ["stop"] + request.values(.timeout).flatMap { ["--timeout", $0] } + request.directories.arguments
            + names.map(\.description)
        guard ChildProcess(host.commandLine(ofMesh: words, options: ["-T", "-n"])).run() == 0 else {
            throw ExitCode(1)
        }
    }
}
