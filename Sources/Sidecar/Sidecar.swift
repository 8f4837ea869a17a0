// The entry point of `mesh-sidecar`, the per-workload process that mesh-launch starts.

import CLinuxShims
import Glibc
import Logging
import NIOCore
import NIOPosix
import Primitives
import SystemIO
import Transport
import Workloads

package enum Sidecar {
    /// The SEQPACKET socket to the launcher.
    static let launcherSocket: Int32 = 3

    /// Runs the sidecar until the workload or the launcher has exited. The calling thread becomes the event loop. With a
    /// subcommand, runs one of the sidecar's child processes instead.
    package static func run() {
        let arguments = CommandLine.arguments.dropFirst()
        if arguments.first == UserSpaceStackMain.subcommand {
            exit(UserSpaceStackMain.run(Array(arguments.dropFirst())))
        }
        if arguments.first == ScriptProcessConstants.subcommand { exit(ScriptProcess.run()) }
        if arguments.first == StateProcessConstants.subcommand { exit(StateStoreProcess.run()) }
        if arguments.first == HTTPProcessConstants.subcommand { HTTPParsingProcess.run() }
        sendProtocolLevelToLauncher()
        mesh_tune_allocator()
        mesh_set_dumpable(0)
        signal(SIGPIPE, SIG_IGN)
        // Ignore the SIGTERM that arrives when the launcher dies. The launcher's socket closes too, and that triggers an orderly
        // shutdown.
        signal(SIGTERM, SIG_IGN)
        let descriptors = raiseDescriptorLimit()
        growDescriptorTable()
        let failures = Confinement.applySidecarSandbox()
        MultiThreadedEventLoopGroup.withCurrentThreadAsEventLoop { loop in
            let events: SocketEventDispatcher
            do throws(SystemError) { events = try SocketEventDispatcher(eventLoop: loop) } catch {
                failLaunch("cannot poll the workload's sockets: \(error)")
            }
            // Wait for the launcher's first message as late as possible, so that the setup above overlaps with the launcher's planning.
            let driver = makeDriver(on: loop)
            driver.counters.descriptorsMaximum = descriptors
            driver.counters.confinementFailures = failures.count
            for failure in failures {
                driver.logger.critical("the sidecar is not fully sandboxed: cannot \(failure)")
            }
            driver.socketEvents = events
            let bound = NIOLoopBound(driver, eventLoop: loop)
            driver.sockets = NamespaceSocketThreads(launcher: launcherSocket, range: driver.range) { event in
                loop.execute { bound.value.handleNamespaceEvent(event) }
            }
            driver.start()
        }
    }

    /// Waits for the launcher's start message, and creates the driver from it.
    private static func makeDriver(on loop: any EventLoop) -> SidecarDriver {
        guard let launch = receiveStartMessage() else { exit(125) }
        do {
            let configuration = try WorkloadConfiguration(canonical: launch.configuration)
            return SidecarDriver(
                launch: launch, configuration: configuration, loop: loop, logger: logger(for: launch))
        } catch {
            failLaunch("cannot read the configuration: \(error)")
        }
    }

    /// Receives the launcher's start message. Returns nil if the launcher has exited, or the descriptor isn't a launcher's socket.
    private static func receiveStartMessage() -> SidecarStartParameters? {
        var count = 0
        var sender: pid_t = 0
        var received = 0
        // Leave the buffer uninitialized, because zeroing it would make its pages resident permanently.
        let bytes = [UInt8](unsafeUninitializedCapacity: Limits.launcherMessageBytesMaximum) {
            received = mesh_receive(launcherSocket, $0.baseAddress, $0.count, nil, 0, &count, &sender)
            $1 = max(received, 0)
        }
        guard received > 0 else {
            // EOF means that the launch failed before it sent the start message.
            if received == 0 { return nil }
            printError(
                "mesh-sidecar is started by mesh-launch: descriptor \(launcherSocket) must be its socket")
            return nil
        }
        guard case .start(let start)? = try? LauncherMessage(canonical: bytes)
        else { failLaunch("expected a start message from mesh-launch; check that both are the same version") }
        // Make the socket non-blocking, so that a suspended launcher can't stall the workload's flows.
        _ = fcntl(launcherSocket, F_SETFL, O_RDWR | O_NONBLOCK)
        return start
    }

    /// Tells the launcher which version of the launcher protocol this sidecar speaks. A launcher from the first release ignores
    /// the message.
    private static func sendProtocolLevelToLauncher() {
        let message = SidecarMessage.speaks(LaunchProtocolVersion.own).encoded()
        mesh_send(launcherSocket, message, message.count, nil, 0)
    }

    private static func failLaunch(_ why: String) -> Never {
        let message = SidecarMessage.failed(why).encoded()
        mesh_send(launcherSocket, message, message.count, nil, 0)
        exit(125)
    }

    private static func printError(_ text: String) {
        let line = Array((text + "\n").utf8)
        _ = line.withUnsafeBytes { write(STDERR_FILENO, $0.baseAddress, $0.count) }
    }

    private static func logger(for launch: SidecarStartParameters) -> Logger {
        let level = getenv("MESH_LOG_LEVEL").flatMap { Logger.Level(rawValue: String(cString: $0)) }
        let directory = MeshPaths(
            runtime: launch.runtimeDirectory, state: launch.stateDirectory, config: launch.configDirectory,
            cache: launch.stateDirectory
        ).instanceDirectory(launch.instance)
        return Logger.makeStandardErrorLogger(
            label: "mesh-sidecar", level: level ?? .info,
            rotatingFileAt: launch.logsToStandardError ? nil : directory + "/" + MeshPaths.sidecarLogName)
    }

    /// Grows the kernel's descriptor table in advance. Call this before starting any thread: in a multithreaded process, growing
    /// the table waits for a kernel grace period, which blocks open(2) and socket(2). That measured 6 to 9 ms during a launch.
    static func growDescriptorTable() {
        let last = fcntl(launcherSocket, F_DUPFD_CLOEXEC, descriptorTableSize - 1)
        if last >= 0 { close(last) }
    }

    /// The number of descriptor table entries to preallocate. Each uses 8 bytes of kernel memory.
    private static let descriptorTableSize: Int32 = 1024

    /// Raises the open file limit, because most flows need a descriptor. Returns the resulting limit.
    static func raiseDescriptorLimit() -> Int {
        var limit = rlimit()
        guard getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 else { return 1024 }
        var raised = limit
        raised.rlim_cur = min(limit.rlim_max, 1 << 17)
        if setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &raised) == 0 { limit = raised }
        return Int(clamping: limit.rlim_cur)
    }
}
