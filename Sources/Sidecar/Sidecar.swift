// The process `mesh-sidecar`: one workload's own sidecar, started by mesh-launch.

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

    /// Serves until the launcher says that the workload has ended, or is gone itself. The calling thread
    /// becomes the event loop.
    package static func run() {
        let arguments = CommandLine.arguments.dropFirst()
        if arguments.first == UserSpaceStackProcess.subcommand {
            exit(UserSpaceStackProcess.run(Array(arguments.dropFirst())))
        }
        if arguments.first == ScriptLaunch.subcommand { exit(ScriptProcess.run()) }
        if arguments.first == StateLaunch.subcommand { exit(StateProcess.run()) }
        if arguments.first == HTTPLaunch.subcommand { HTTPProcess.run() }
        introduce()
        mesh_tune_allocator()
        mesh_set_dumpable(0)
        signal(SIGPIPE, SIG_IGN)
        // Sent when the launcher dies, which its socket says too: what is open is closed in order.
        signal(SIGTERM, SIG_IGN)
        let descriptors = raiseDescriptorLimit()
        growDescriptorTable()
        let failures = Confinement.enterAsSidecar()
        MultiThreadedEventLoopGroup.withCurrentThreadAsEventLoop { loop in
            let events: SocketEvents
            do throws(SystemError) { events = try SocketEvents(eventLoop: loop) } catch {
                refuse("cannot poll the workload's sockets: \(error)")
            }
            // All that can be done without the launcher's first message is done: its plan takes about as long.
            let driver = driver(on: loop)
            driver.counters.descriptorsMaximum = descriptors
            driver.counters.confinementFailures = failures.count
            for failure in failures {
                driver.logger.critical("the sidecar is not fully sandboxed: cannot \(failure)")
            }
            driver.socketEvents = events
            let bound = NIOLoopBound(driver, eventLoop: loop)
            driver.sockets = NamespaceThread(launcher: launcherSocket, range: driver.range) { event in
                loop.execute { bound.value.handle(event) }
            }
            driver.start()
        }
    }

    /// Waits for the launcher's first message.
    private static func driver(on loop: any EventLoop) -> Driver {
        guard let launch = receiveStart() else { exit(125) }
        do {
            let configuration = try WorkloadConfiguration(canonical: launch.configuration)
            return Driver(
                launch: launch, configuration: configuration, loop: loop, logger: logger(for: launch))
        } catch {
            refuse("cannot read the configuration: \(error)")
        }
    }

    /// Nil where the launcher ended first, or isn't one.
    private static func receiveStart() -> SidecarStart? {
        var count = 0
        var sender: pid_t = 0
        var received = 0
        // Not filled beforehand: that would take the memory permanently.
        let bytes = [UInt8](unsafeUninitializedCapacity: Limits.launcherMessageBytesMaximum) {
            received = mesh_receive(launcherSocket, $0.baseAddress, $0.count, nil, 0, &count, &sender)
            $1 = max(received, 0)
        }
        guard received > 0 else {
            // The launch failed before it came to the sidecar.
            if received == 0 { return nil }
            printError(
                "mesh-sidecar is started by mesh-launch: descriptor \(launcherSocket) must be its socket")
            return nil
        }
        guard case .start(let start)? = try? LauncherMessage(canonical: bytes)
        else { refuse("expected a start message from mesh-launch; check that both are the same version") }
        // A launcher that is stopped mustn't stop the workload's flows.
        _ = fcntl(launcherSocket, F_SETFL, O_RDWR | O_NONBLOCK)
        return start
    }

    /// Sends the sidecar's protocol level. A launcher of the first release ignores it.
    private static func introduce() {
        let message = SidecarMessage.speaks(LaunchProtocolLevel.own).encoded()
        mesh_send(launcherSocket, message, message.count, nil, 0)
    }

    private static func refuse(_ why: String) -> Never {
        let message = SidecarMessage.failed(why).encoded()
        mesh_send(launcherSocket, message, message.count, nil, 0)
        exit(125)
    }

    private static func printError(_ text: String) {
        let line = Array((text + "\n").utf8)
        _ = line.withUnsafeBytes { write(STDERR_FILENO, $0.baseAddress, $0.count) }
    }

    private static func logger(for launch: SidecarStart) -> Logger {
        let level = getenv("MESH_LOG_LEVEL").flatMap { Logger.Level(rawValue: String(cString: $0)) }
        let directory = MeshPaths(
            runtime: launch.runtimeDirectory, state: launch.stateDirectory, config: launch.configDirectory,
            cache: launch.stateDirectory
        ).instanceDirectory(launch.instance)
        return Logger.lines(
            "mesh-sidecar", level: level ?? .info,
            rotating: launch.logsToStandardError ? nil : directory + "/" + MeshPaths.sidecarLogName)
    }

    /// To be called before the first thread starts: the table of a process with several is grown only after
    /// a grace period of the kernel's, in which open(2) and socket(2) stand still. Measured in the middle of
    /// a launch: 6 to 9 ms.
    static func growDescriptorTable() {
        let last = fcntl(launcherSocket, F_DUPFD_CLOEXEC, descriptorTableSize - 1)
        if last >= 0 { close(last) }
    }

    /// Descriptors before the next growth; 8 bytes each in the kernel.
    private static let descriptorTableSize: Int32 = 1024

    /// Every flow has a descriptor. Returns how many this process may have.
    static func raiseDescriptorLimit() -> Int {
        var limit = rlimit()
        guard getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 else { return 1024 }
        var raised = limit
        raised.rlim_cur = min(limit.rlim_max, 1 << 17)
        if setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &raised) == 0 { limit = raised }
        return Int(clamping: limit.rlim_cur)
    }
}
