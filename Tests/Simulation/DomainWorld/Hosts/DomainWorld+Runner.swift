// Starts the product's runner on a host, and the subcommands of `mesh` that the runner starts.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import Runner
import SystemIO
import Volumes
import Workloads

/// Starts a runner's children as simulated processes.
private struct SimulatedPlatform: RunnerPlatform {
    unowned let runner: SimulatedProcess

    func startChildProcess(_ child: RunnerChildProcess, execute _: () -> Never) -> pid_t? {
        guard !runner.isKilled else { return nil }
        let process: SimulatedProcess = runner.outside { runner.world.start(child, of: runner) }
        runner.children[process.id] = process
        return process.id
    }

    func releaseMemory() {}
}

extension DomainWorld {
    /// Does nothing if the host has a runner.
    func startRunner(on host: DomainMachine) {
        guard host.isUp, host.runnerProcess?.isAlive != true else { return }
        let process: SimulatedProcess = start("runner", on: host, origin: .init(.runner, at: time)) {
            [unowned self] process in
            DomainWorld.exitCode { try runRunner(as: process) }
        }
        host.runnerProcess = process
        start("the join", on: host, origin: .init(.other, at: time)) { process in
            process.wait(milliseconds: 5_000) { host.runner != nil }
            return DomainWorld.exitCode { _ = try RunnerClient(DomainWorld.paths)?.sendRequest(.takePart) }
        }
    }

    private func runRunner(as process: SimulatedProcess) throws {
        let paths: MeshPaths = DomainWorld.paths
        try Directory.createWithParents(paths.runnerDirectory, parentMode: 0o700)
        guard let lock = try RunnerProgram.acquireLock(paths) else { return }
        let runner: Runner = try RunnerProgram.makeRunner(
            paths, holding: lock, on: SimulatedPlatform(runner: process),
            log: { [unowned process] text in process.outside { process.say(text) } })
        process.host.startedRunner = (runner, process)
        runner.run()
        if process.host.startedRunner?.process === process { process.host.startedRunner = nil }
    }

    /// The service manager starts the next runner within a second. That runner adopts the programs.
    func killRunner(on host: DomainMachine) {
        trace(host, "loses its runner")
        host.runnerProcess?.kill()
        // The store's relay exits with the runner, and is started again after a pause.
        host.steadySince = time + 2
    }

    fileprivate func start(_ child: RunnerChildProcess, of runner: SimulatedProcess) -> SimulatedProcess {
        let host: DomainMachine = runner.host
        switch child {
        case .launch(let spec, let variables, let record):
            return startLauncher(
                of: spec, leaseFile: variables[LeaseDeadlineFile.variableName],
                serverExitFile: variables[VolumeSyncPolicy.serverExitVariableName], record, on: host)
        case .command(let words, let variables, let parentDeathSignal):
            let process: SimulatedProcess = startCommand(words, variables, on: host)
            if parentDeathSignal != nil { runner.adopt(process) }
            return process
        }
    }

    private func startCommand(_ words: [String], _ variables: [String], on host: DomainMachine)
        -> SimulatedProcess
    {
        if words == ["host-agent"] { return startAgent(on: host) }
        guard words.first == VolumeCheckRequest.subcommand,
            let occasion = VolumeCheckRequest.Trigger(rawValue: words[1]),
            let bytes = variables[VolumeCheckRequest.variableName].flatMap({ [UInt8](hex: $0) }),
            let request = try? VolumeCheckRequest(canonical: bytes)
        else { preconditionFailure("the runner starts mesh \(words), which is no known command") }
        return startExamination(request, on: occasion, host)
    }

    private func startExamination(
        _ request: VolumeCheckRequest, on occasion: VolumeCheckRequest.Trigger, _ host: DomainMachine
    ) -> SimulatedProcess {
        let name: WorkloadName = request.workload
        let isGate: Bool = occasion == .start || occasion == .firstStart
        // On a busy host a process may take seconds to start.
        let delay: Int = occasion == .use && number(below: 3) == 0 ? 1_000 + number(below: 3_000) : 0
        let origin = DomainLedger.Origin(occasion == .use ? .recording : .other, at: time)
        host.examinations.admittedUntil[name] = nil
        return start("the examination of \(name)", on: host, origin: origin) { [unowned self] process in
            process.wait(milliseconds: delay)
            guard !process.isKilled else { return 1 }
            if occasion == .start { process.outside { cleanUp(before: request, on: host) } }
            host.examinations.running.append(process)
            let code: Int32 = VolumeDataVerifier.runVolumeCheck(
                request, trigger: occasion, paths: DomainWorld.paths)
            host.examinations.running.removeAll { $0 === process }
            guard isGate, code == 0 || defect == .skipsGate else { return code }
            host.examinations.admittedUntil[name] = time + 3
            return 0
        }
    }
}

extension [String] {
    /// The value of a variable in an environment.
    fileprivate subscript(name: String) -> String? {
        last { $0.hasPrefix(name + "=") }.map { String($0.dropFirst(name.count + 1)) }
    }
}
