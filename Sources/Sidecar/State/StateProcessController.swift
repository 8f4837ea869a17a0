// The sidecar's interface to the workload's state store: a process that the launcher starts, and the channel to it.
//
// Theory of operation
//
//   request a process ──▶ began ──▶ settings, listener ──▶ opened ──▶ channel closes ──▶ backoff ──▶ request again …
//
//   The sidecar holds the directory's lock and the listener across restarts. So each new process is the same replica, and clients
//   that connect in between wait for it. A new process is started only after the channel has closed or the launcher has killed
//   the previous process, which then can no longer write.
//
//   A 0.1.0 launcher doesn't support this process, and closes the channel without acknowledging the request. In that case the
//   same code runs on threads of the sidecar, until the program is restarted.

import Glibc
import NIOCore
import Primitives
import StateFiles
import SystemIO
import Transport
import Workloads

/// Manages the state process. All methods must be called on the event loop.
final class StateProcessController: SocketHandler, LoopIterationEndHandler {
    enum Event {
        case report(StateProcessReport)
        /// Whether the state process is now accepting messages from other replicas.
        case listens(Bool)
        /// The process has exited and will be restarted. The reason is nil if it reported none.
        case ended(String?)
        /// This sidecar can no longer run a state store, although a replacement sidecar may be able to.
        case lost(String)
    }

    /// The PID of the current state process, or nil until it has reported its start.
    private(set) var processID: pid_t?
    private(set) var restarts = 0
    private(set) var confinementFailures = 0
    private(set) var settings: StateStoreProcessSettings?

    /// The replica's locked data directory, or nil once it has been released.
    private var directory: StateDirectory?
    private let sockets: SocketEventDispatcher
    private let tellLauncher: (SidecarMessage, [Int32]) -> Void
    private let handler: (Event) -> Void
    /// The channel to the state process, or nil while none is running.
    private var channel: ChildProcessChannel?
    private var listener: Int32?
    /// The client connections that arrived while no state process was ready.
    private var waiting: [(socket: Int32, address: String)] = []
    private var questions = CircularBuffer<(String?) -> Void>()
    private var isWatched = false
    private var isListening = false
    private var isFlushScheduled = false
    private var wantsRoom = false
    private var isInSidecar = false
    /// The reason why the state process is exiting. Once this is set, the process's further reports are ignored.
    private var failure: String?
    private var startedAt = NIODeadline.now()
    private var pause = StateProcessController.pauseMinimum

    private static let pauseMinimum = TimeAmount.milliseconds(10)
    private static let pauseMaximum = TimeAmount.seconds(2)
    /// How long a process must have run for the restart backoff to reset.
    private static let settled = TimeAmount.seconds(5)

    init(
        directory: StateDirectory, sockets: SocketEventDispatcher,
        tellLauncher: @escaping (SidecarMessage, [Int32]) -> Void,
        handler: @escaping (Event) -> Void
    ) {
        self.directory = directory
        self.sockets = sockets
        self.tellLauncher = tellLauncher
        self.handler = handler
    }

    // MARK: Process lifecycle

    /// Starts the state process, which can load while the sidecar is still fetching its certificate.
    func startProcess() {
        guard let directory else { return }
        guard let ends = Socket.pair(isBlocking: true) else {
            return scheduleRestart("\(SystemError("socketpair"))")
        }
        let channel = ChildProcessChannel(descriptor: ends.0)
        let theirs = ChildProcessChannel(descriptor: ends.1)
        guard sockets.watchLevelTriggered(SocketEventDispatcher.input, of: ends.0, for: self) else {
            return scheduleRestart("\(SystemError("epoll_ctl"))")
        }
        self.channel = channel
        startedAt = .now()
        if isInSidecar {
            runStateStoreInProcess(
                reporter: StateProcessReportSender(theirs), directoryDescriptors: directory.descriptors)
        } else {
            tellLauncher(.startState, [theirs.descriptor, STDERR_FILENO] + directory.descriptors)
            withExtendedLifetime(theirs) {}
        }
        sendInitialRequests()
    }

    private func runStateStoreInProcess(
        reporter: StateProcessReportSender, directoryDescriptors directory: [Int32]
    ) {
        let text =
            "the state runs inside the sidecar until its program is restarted: mesh-launch is too old"
        handler(.report(.log(.warning, text)))
        let descriptors = Sidecar.raiseDescriptorLimit()
        do throws(SystemError) {
            try startThread(named: "mesh-state-pulse") {
                StateStoreProcess.serveStateStore(
                    reporter: reporter, directoryDescriptors: directory, descriptorLimit: descriptors,
                    sandboxFailures: []
                ) {
                    shutdown(reporter.channel.descriptor, Int32(SHUT_WR))
                }
            }
        } catch { handler(.lost("\(error)")) }
    }

    /// Sends the settings to the state process, which then opens its files.
    func sendSettings(_ settings: StateStoreProcessSettings) {
        self.settings = settings
        sendInitialRequests()
    }

    private func sendInitialRequests() {
        guard let settings, channel != nil else { return }
        send(.begin(settings))
        send(.watch(isWatched))
        if let listener { listen(listener) }
        for (socket, address) in waiting { send(.adopt(from: address), descriptor: socket) }
        waiting = []
    }

    func handleEvents(_ events: UInt32) {
        guard let channel else { return }
        if events & SocketEventDispatcher.output != 0 { flush() }
        guard channel.readAvailable() != .end else { return channelEnded() }
        do throws(ChildProcessChannel.MalformedFrameError) {
            while let frame = try channel.nextFrame() {
                if failure == nil { try handleReport(StateProcessReport(frame)) }
            }
        } catch {
            failure = failure ?? "malformed message from the state process"
            tellLauncher(.endState, [])
            // Don't wait for the state process to close the channel. The launcher kills that process before it starts the next one.
            channelEnded()
        }
    }

    private func handleReport(_ report: StateProcessReport) throws(ChildProcessChannel.MalformedFrameError) {
        switch report {
        case .began(let version, let process, let failures):
            guard processID == nil else { throw ChildProcessChannel.MalformedFrameError() }
            guard version == StateProcessReport.version else {
                return handler(
                    .lost("the installed mesh-sidecar is a different release from the running sidecar"))
            }
            processID = pid_t(clamping: process)
            confinementFailures = isInSidecar ? 1 : Int(min(failures, 64))
            flush()
        case .failed(let why): failure = why
        case .role(let role): questions.popFirst()?(role)
        case .startScripts:
            guard let socket = channel?.takeDescriptor() else {
                throw ChildProcessChannel.MalformedFrameError()
            }
            tellLauncher(.startScripts, [socket, STDERR_FILENO])
            Glibc.close(socket)
        case .endScripts: tellLauncher(.endScripts, [])
        default: handler(.report(report))
        }
    }

    private func channelEnded() {
        guard let channel else { return }
        sockets.unwatch(channel.descriptor)
        let why = failure
        self.channel = nil
        processID = nil
        failure = nil
        wantsRoom = false
        setAcceptsReplicaMessages(false)
        while let answer = questions.popFirst() { answer("waiting") }
        guard !isInSidecar else { return handler(.lost(why ?? "the state threads exited")) }
        // If the launcher has never acknowledged a request to start the state store's process, run the store on threads of the
        // sidecar instead.
        guard channel.hasReceived || restarts > 0 else {
            isInSidecar = true
            return startProcess()
        }
        scheduleRestart(why)
    }

    /// Stops the state store's process permanently, and unlocks the store's data directory so that another sidecar can lock it.
    func stopAndReleaseDirectory() {
        directory = nil
        if let channel = channel.take() { sockets.unwatch(channel.descriptor) }
        tellLauncher(.endState, [])
        setAcceptsReplicaMessages(false)
    }

    private func scheduleRestart(_ why: String?) {
        if .now() - startedAt >= StateProcessController.settled {
            pause = StateProcessController.pauseMinimum
        }
        sockets.schedule(pause) { [self] in startProcess() }
        pause = min(pause * 2, StateProcessController.pauseMaximum)
        startedAt = .now()
        restarts += 1
        handler(.ended(why))
    }

    // MARK: Sending

    /// Queues a request for the state process. The request is dropped if no process is running, or before `sendSettings` has been
    /// called.
    func send(_ request: StateProcessRequest, descriptor: Int32 = -1) {
        guard let channel, settings != nil else { return }
        channel.enqueue(request.frame, descriptor: descriptor)
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        sockets.scheduleAtEndOfIteration(self)
    }

    func loopIterationDidEnd() {
        isFlushScheduled = false
        flush()
    }

    /// Sends the queued requests to the state store's process. If too many bytes remain unsent, messages from other replicas are
    /// ignored until the process has caught up.
    private func flush() {
        guard let channel else { return }
        let isDone = channel.flush()
        if wantsRoom == isDone {
            wantsRoom = !isDone
            sockets.changeEvents(
                channel.descriptor,
                to: SocketEventDispatcher.input | (isDone ? 0 : SocketEventDispatcher.output))
        }
        if isDone, processID != nil, settings != nil { setAcceptsReplicaMessages(true) }
        guard isListening, channel.unsentBytes > Limits.stateBacklogMaximum else { return }
        let text =
            "the state has \(channel.unsentBytes) bytes unread; ignoring replicas until it catches up"
        handler(.report(.log(.warning, text)))
        setAcceptsReplicaMessages(false)
    }

    private func setAcceptsReplicaMessages(_ isListening: Bool) {
        guard isListening != self.isListening else { return }
        self.isListening = isListening
        handler(.listens(isListening))
    }

    // MARK: Clients

    /// Passes a copy of the non-blocking listening `socket` to the current and all later state processes. `socket` isn't taken
    /// over, and must stay open.
    func listen(_ socket: Int32) {
        listener = socket
        guard channel != nil, settings != nil else { return }
        let copy = fcntl(socket, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { return handler(.lost("\(SystemError("cannot duplicate the listener"))")) }
        send(.listen, descriptor: copy)
    }

    /// Passes a connection that was accepted elsewhere to the state process, and takes ownership of `socket`. Closes the socket
    /// instead if too many connections are waiting to be passed.
    func passConnection(_ socket: Int32, from address: String) {
        if waiting.count + (channel?.leaving.count ?? 0) >= Limits.childChannelDescriptorsMaximum / 2 {
            Glibc.close(socket)
        } else if channel == nil || settings == nil {
            waiting.append((socket, address))
        } else {
            send(.adopt(from: address), descriptor: socket)
        }
    }

    /// Tells the state process whether other workloads subscribe to this workload's channels. Without subscribers, the process
    /// doesn't report published messages.
    func setHasChannelSubscribers(_ isWatched: Bool) {
        self.isWatched = isWatched
        send(.watch(isWatched))
    }

    /// Calls `answer` with the replica's role (`StateStoreReplica.role`), once the state process has handled all earlier
    /// requests. The answer is `waiting` if that process can't be asked or exits first.
    func queryReplicaRole(completion answer: @escaping (String?) -> Void) {
        guard channel != nil, settings != nil else { return answer("waiting") }
        questions.append(answer)
        send(.role)
    }

    // MARK: Shutdown

    /// Asks the state process to flush and exit, and waits for it. Returns false on timeout.
    ///
    /// Acknowledged writes may be queued behind a large change, so the timeout is extended while the process reports that it is
    /// working.
    func close(atMost duration: MonotonicTime.Duration) -> Bool {
        guard let channel, settings != nil, processID != nil else { return true }
        channel.enqueue(StateProcessRequest.close.frame)
        var deadline = MonotonicTime.current() + duration
        let latest = deadline + Limits.stateClosingDuration
        while true {
            let now = MonotonicTime.current()
            guard now < deadline else { return false }
            let events = POLLIN | (channel.flush() ? 0 : POLLOUT)
            _ = channel.wait(for: events, milliseconds: Int32(clamping: (deadline - now).milliseconds) + 1)
            guard channel.readAvailable() != .end else { return true }
            while let frame = try? channel.nextFrame() {
                switch try? StateProcessReport(frame) {
                case .log(let level, let text): handler(.report(.log(level, text)))
                case .working: deadline = min(latest, MonotonicTime.current() + duration + .seconds(1))
                default: break
                }
            }
        }
    }
}

extension Limits {
    /// The number of bytes that the sidecar may queue for its state process before it ignores other replicas.
    static let stateBacklogMaximum = 128 << 20
}
