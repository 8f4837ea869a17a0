// The `mesh-sidecar state` process, which parses a program's Redis requests and stores its state. It has no private key.
//
// Theory of operation
//
//   program ── RESP ──▶ mesh-sidecar state ── replicas' messages ──▶ mesh-sidecar ── sessions ──▶ other replicas
//                          │         └── mesh-sidecar scripts
//                          └── the replica's directory, which is its whole file system
//
//   The launcher starts it with a fresh exec, so it contains none of the sidecar's memory. It accepts clients on a socket that
//   the sidecar has opened, and can't open network sockets itself. `StateEventLoop` does the work on its own thread. The main thread
//   stays free to send keepalives during a long command, and to exit as soon as the sidecar has gone away.

import CLinuxShims
import Glibc
import Primitives
import StateFiles
import SystemIO
import Transport
import Workloads

enum StateStoreProcess {
    /// Enters the sandbox and serves the state store. Returns an exit code only if the sandbox can't be entered.
    static func run() -> Int32 {
        // Clear the parent-death signal. If the launcher dies, the sidecar shuts this process down cleanly.
        mesh_set_parent_death_signal(0)
        signal(SIGPIPE, SIG_IGN)
        signal(SIGTERM, SIG_IGN)
        mesh_tune_allocator()
        let descriptors = Sidecar.raiseDescriptorLimit()
        Sidecar.growDescriptorTable()
        let reporter = StateProcessReportSender(
            ChildProcessChannel(descriptor: StateProcessConstants.channelDescriptor))
        var step: UnsafePointer<CChar>?
        let root = mesh_sandbox_in_directory(
            UInt32(descriptors), StateProcessConstants.directoryDescriptor, &step)
        guard root >= 0 else {
            let failure = SystemError("can't \(step.map { String(cString: $0) } ?? "enter the sandbox")")
            reporter.send(.failed("cannot sandbox the state process: \(failure)"))
            return 125
        }
        let failures = Confinement.applyStateProcessSandbox()
        serveStateStore(
            reporter: reporter, directoryDescriptors: [root, StateProcessConstants.lockDescriptor],
            descriptorLimit: descriptors,
            sandboxFailures: failures
        ) { _exit(0) }
        _exit(0)
    }

    /// Serves the state store until the sidecar closes the channel.
    ///
    /// - Parameters:
    ///   - directory: the data directory's descriptors (`StateDirectory.descriptors`).
    ///   - descriptors: the process's limit on open files.
    ///   - failures: the sandboxing steps that failed.
    ///   - end: closes the channel. Called once the state store has closed or failed.
    static func serveStateStore(
        reporter: StateProcessReportSender, directoryDescriptors directory: [Int32],
        descriptorLimit descriptors: Int, sandboxFailures failures: [SystemError],
        closeChannel end: @escaping @Sendable () -> Void
    ) {
        reporter.send(
            .began(
                version: StateProcessReport.version, process: UInt64(getpid()),
                confinementFailures: UInt64(failures.count)))
        for failure in failures {
            reporter.send(.log(.error, "the state process is not fully sandboxed: cannot \(failure)"))
        }
        guard let settings = awaitSettings(on: reporter.channel) else { return end() }
        let pulse = settings.isStrong ? StateThreadKeepalive() : nil
        do throws(SystemError) {
            let loop = try StateEventLoop(
                local: settings.address, sidecar: reporter.channel.descriptor, descriptors: descriptors)
            try loop.start { loop in
                let directory = StateDirectory(path: settings.path, descriptors: directory)
                let driver = settings.makeReplicaAndDriver(
                    dependencies: ReplicaDriverDependencies(
                        loop: loop, directory: directory, reporter: reporter, pulse: pulse, end: end))
                driver.start()
                return driver
            }
        } catch {
            reporter.send(.failed("\(error)"))
            return end()
        }
        runKeepaliveLoop(reporter, pulse)
    }

    private static func awaitSettings(on channel: ChildProcessChannel) -> StateStoreProcessSettings? {
        while channel.wait(for: POLLIN), channel.readAvailable() != .end {
            do throws(ChildProcessChannel.MalformedFrameError) {
                guard let frame = try channel.nextFrame() else { continue }
                if case .begin(let settings) = try StateProcessRequest(frame) { return settings }
            } catch {}
            break
        }
        return nil
    }

    /// Sends the replica's heartbeats while the state thread is busy, and releases memory after a burst of work.
    private static func runKeepaliveLoop(_ reporter: StateProcessReportSender, _ pulse: StateThreadKeepalive?)
    {
        var look = (due: MonotonicTime.current() + .seconds(1), used: clock(), wasBusy: true)
        while !reporter.channel.wait(for: 0, milliseconds: pulse == nil ? 1000 : 200) {
            let now = MonotonicTime.current()
            for (replica, message) in pulse?.dueMessages(at: now) ?? [] {
                reporter.send(.send(message, to: replica))
            }
            guard now >= look.due else { continue }
            // The process counts as busy if it used more than 20 ms of CPU time in the last second.
            let isBusy = clock() - look.used > 20_000
            if isBusy { reporter.send(.working) }
            if look.wasBusy, !isBusy { mesh_release_start_memory() }
            look = (now + .seconds(1), clock(), isBusy)
        }
    }
}

/// The dependencies of a `ReplicaIODriver`.
struct ReplicaDriverDependencies {
    let loop: StateEventLoop
    let directory: StateDirectory
    let reporter: StateProcessReportSender
    /// Supplies keepalive messages while the thread that runs the state store is busy. Set for a strongly consistent replica, and
    /// nil for an eventually consistent one.
    let pulse: StateThreadKeepalive?
    let end: @Sendable () -> Void
}
