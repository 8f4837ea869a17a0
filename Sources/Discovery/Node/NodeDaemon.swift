// The node's process: its startup order, and how it exits.
//
// Theory of operation
//
//   The first launch on a machine waits for the issuer's first certificate. The sockets are therefore bound first, so that
//   an early client waits in the kernel's backlog. The issuer is started next, and creates the local trust domain while
//   this process starts its event loop.
//
//   The main thread waits for signals and process exits (`ProcessExitWatcher`), loads the config file, and restarts the issuer if
//   it dies. That thread passes everything else to the event loop thread, which owns the topic table. Either thread may call
//   `exit`. The kernel then closes the descriptors, releases the lock and kills the issuer.

import CLinuxShims
import Glibc
import Logging
import NIOCore
import NIOPosix
import Primitives
import SystemIO
import Transport
import Workloads

enum NodeDaemon {
    static func run(isForeground: Bool) -> Int32 {
        let paths = MeshPaths.current()
        do {
            guard case .claimed(let directory) = try RuntimeDirectory.createDirectoriesAndTakeLock(paths)
            else { return 0 }
            try serve(directory, isForeground: isForeground)
            return 0
        } catch {
            NodeProgram.printError("\(error)")
            return NodeProgram.failure
        }
    }

    /// Runs the node. This function returns only by throwing, because the process terminates by calling `exit`.
    private static func serve(_ directory: RuntimeDirectory, isForeground: Bool) throws(FileError) {
        let paths = directory.paths
        let watch = try ProcessExitWatcher(signals: [SIGTERM, SIGINT, SIGHUP, SIGIO])
        let sockets = NodeSockets(
            topics: try directory.listen(at: paths.topicsSocket),
            issuer: try directory.listen(at: paths.issuerSocket))
        var notice = DirectoryChangeNotifier(signal: SIGIO)
        notice.watchDirectory(at: paths.nodeDirectory, for: [.deleted, .repeatedly])
        try Directory.makePrivate(paths.state)
        let issuerLog = try IssuerLogPipe()
        var issuer = IssuerProcess(listener: sockets.issuer, logPipe: issuerLog.writer)
        try issuer.start(watch)

        if !isForeground { try detachFromTerminal(log: paths.nodeLog) }
        let logger = Logger.makeStandardErrorLogger(
            label: "mesh-node", level: .info, rotatingFileAt: isForeground ? nil : paths.nodeLog)
        logger.info("node \(getpid()) is serving \(paths.nodeDirectory)")
        for failure in Confinement.confineNodeProcess() {
            logger.critical("not fully confined: cannot \(failure)")
        }

        let eventLoop = MultiThreadedEventLoopGroup(numberOfThreads: 1).next()
        let server = TopicServer.start(
            directory, sockets, watch: watch, logger: logger, issuerLog: issuerLog.reader, on: eventLoop)
        let configuration = NodeConfigurationFile.load(paths)
        eventLoop.execute { server.value.applyConfiguration(configuration) }
        runSignalLoop(watch, server, issuer: issuer, paths, on: eventLoop, logger)
    }

    /// Waits for signals and process exits, restarts the issuer when needed, and forwards the other events to the event loop.
    private static func runSignalLoop(
        _ watch: ProcessExitWatcher, _ server: NIOLoopBound<TopicServer>, issuer started: IssuerProcess,
        _ paths: MeshPaths, on eventLoop: any EventLoop, _ logger: Logger
    ) -> Never {
        var issuer = started
        let reload = {
            // Mark the start of the reload before reading the file. A client that requests a reload after this point may have
            // changed the file again, so that client must wait for the next reload.
            eventLoop.execute { server.value.beginReload() }
            let configuration = NodeConfigurationFile.load(paths)
            eventLoop.execute { server.value.reload(configuration) }
        }
        func startIssuer() {
            do { try issuer.start(watch) } catch {
                logger.critical("\(error)")
                exit(NodeProgram.failure)
            }
        }
        var restarts = IssuerRestartThrottle()
        watch.run { event in
            switch event {
            case .signal(SIGHUP): reload()
            case .signal(SIGIO): eventLoop.execute { server.value.exitIfFilesRemoved() }
            case .signal: eventLoop.execute { server.value.stop("signal") }
            case .ended(let token) where token == issuer.token:
                let status: Int32 = issuer.reap()
                if IssuerProcess.exitedBecauseIdle(waitStatus: status),
                    issuer.watchForNextClient(using: watch)
                {
                    return
                }
                logger.error("issuer exited with status \(status); restarting it")
                restarts.waitIfNeeded(at: .current())
                startIssuer()
            case .ended(let token) where token == issuer.clientToken: startIssuer()
            case .ended(let token): eventLoop.execute { server.value.handleProcessExit(token) }
            }
        }
    }

    /// Detaches from the terminal and working directory, because the node outlives the process that started it. Standard error is
    /// redirected to the log, which therefore also captures the Swift runtime's crash reports.
    private static func detachFromTerminal(log path: String) throws(FileError) {
        let null = open("/dev/null", O_RDWR | O_CLOEXEC)
        guard null >= 0 else { throw FileError("/dev/null", call: "open") }
        defer { close(null) }
        let log = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard log >= 0 else { throw FileError(path, call: "open") }
        defer { close(log) }
        dup2(null, STDIN_FILENO)
        dup2(null, STDOUT_FILENO)
        dup2(log, STDERR_FILENO)
        _ = chdir("/")
    }
}

/// The node's listening sockets, which stay open for the lifetime of the process.
struct NodeSockets: Sendable {
    let topics: Int32
    let issuer: Int32
}

/// Throttles restarts of the issuer. A restart is immediate, unless the previous one was less than a second ago.
private struct IssuerRestartThrottle {
    private var last: MonotonicTime?

    mutating func waitIfNeeded(at now: Now) {
        if let last, now.monotonic - last < .seconds(1) { sleep(1) }
        last = now.monotonic
    }
}

/// The pipe through which the issuer sends its log to the node.
private struct IssuerLogPipe {
    let reader: Int32
    let writer: Int32

    init() throws(FileError) {
        var ends: [Int32] = [-1, -1]
        guard pipe(&ends) == 0 else { throw FileError("issuer's log", call: "pipe") }
        for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
        reader = ends[0]
        writer = ends[1]
    }
}
