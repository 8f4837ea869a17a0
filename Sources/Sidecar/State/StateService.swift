// The workload's state, as the sidecar sees it: a process that the launcher starts, and the channel to it.
//
// Theory of operation
//
//   ask the launcher ──▶ began ──▶ settings, listener ──▶ opened ──▶ the channel ends ──▶ pause ──▶ ask again …
//
//   The sidecar keeps the directory's lock and the listener through all processes. So the next one is the same replica, and
//   clients that connect in between wait for it. It is started only after the channel's end, when the last one can write
//   no more.
//
//   A launcher of release 0.1.0 knows no such process, and closes the channel without a receipt. Under it the same code
//   runs on threads of the sidecar, until the program is started again.

import Glibc
import NIOCore
import Primitives
import StateFiles
import SystemIO
import Transport
import Workloads

/// All calls come on the event loop.
final class StateService: SocketHandler, TurnHandler {
    enum Event {
        case report(StateProcessReport)
        /// Whether the state takes messages of other replicas.
        case listens(Bool)
        /// The process is gone, and the next one follows. The reason is nil where it gave none.
        case ended(String?)
        /// This sidecar can't have a state any more, and another may.
        case lost(String)
    }

    /// The id of the current process, once it has begun.
    private(set) var processID: pid_t?
    private(set) var restarts = 0
    private(set) var confinementFailures = 0
    private(set) var settings: StateSettings?

    /// Nil once it is released.
    private var directory: StateDirectory?
    private let sockets: SocketEvents
    private let tellLauncher: (SidecarMessage, [Int32]) -> Void
    private let handler: (Event) -> Void
    /// Nil between two processes.
    private var channel: ChildChannel?
    private var listener: Int32?
    /// Connections that came between two processes.
    private var waiting: [(socket: Int32, address: String)] = []
    private var questions = CircularBuffer<(String?) -> Void>()
    private var isWatched = false
    private var isListening = false
    private var isFlushScheduled = false
    private var wantsRoom = false
    private var isInSidecar = false
    /// Why the process ends. Nothing that it says after this is heard.
    private var failure: String?
    private var startedAt = NIODeadline.now()
    private var pause = StateService.pauseMinimum

    private static let pauseMinimum = TimeAmount.milliseconds(10)
    private static let pauseMaximum = TimeAmount.seconds(2)
    /// A process that has run so long wasn't failing at its start.
    private static let settled = TimeAmount.seconds(5)

    init(
        directory: StateDirectory, sockets: SocketEvents,
        tellLauncher: @escaping (SidecarMessage, [Int32]) -> Void,
        handler: @escaping (Event) -> Void
    ) {
        self.directory = directory
        self.sockets = sockets
        self.tellLauncher = tellLauncher
        self.handler = handler
    }

    // MARK: The process

    /// The process loads itself while the sidecar fetches its certificate.
    func start() {
        guard let directory else { return }
        guard let ends = Socket.pair(isBlocking: true) else {
            return ended("\(SystemError("socketpair"))")
        }
        let channel = ChildChannel(descriptor: ends.0)
        let theirs = ChildChannel(descriptor: ends.1)
        guard sockets.watchAll(SocketEvents.input, of: ends.0, for: self) else {
            return ended("\(SystemError("epoll_ctl"))")
        }
        self.channel = channel
        startedAt = .now()
        if isInSidecar {
            startThreads(StateReporter(theirs), directory.descriptors)
        } else {
            tellLauncher(.startState, [theirs.descriptor, STDERR_FILENO] + directory.descriptors)
            withExtendedLifetime(theirs) {}
        }
        introduce()
    }

    private func startThreads(_ reporter: StateReporter, _ directory: [Int32]) {
        let text =
            "the state runs inside the sidecar until its program is restarted: mesh-launch is too old"
        handler(.report(.log(.warning, text)))
        let descriptors = Sidecar.raiseDescriptorLimit()
        do throws(SystemError) {
            try startThread(named: "mesh-state-pulse") {
                StateProcess.serve(reporter, directory: directory, descriptors: descriptors, failures: []) {
                    shutdown(reporter.channel.descriptor, Int32(SHUT_WR))
                }
            }
        } catch { handler(.lost("\(error)")) }
    }

    /// The state opens its files once it has these.
    func begin(_ settings: StateSettings) {
        self.settings = settings
        introduce()
    }

    private func introduce() {
        guard let settings, channel != nil else { return }
        send(.begin(settings))
        send(.watch(isWatched))
        if let listener { listen(listener) }
        for (socket, address) in waiting { send(.adopt(from: address), descriptor: socket) }
        waiting = []
    }

    func ready(_ events: UInt32) {
        guard let channel else { return }
        if events & SocketEvents.output != 0 { flush() }
        guard channel.fill() != .end else { return channelEnded() }
        do throws(ChildChannel.Malformed) {
            while let frame = try channel.next() { if failure == nil { try take(StateProcessReport(frame)) } }
        } catch {
            failure = failure ?? "malformed message from the state process"
            tellLauncher(.endState, [])
            // The launcher kills it before it starts the next one.
            channelEnded()
        }
    }

    private func take(_ report: StateProcessReport) throws(ChildChannel.Malformed) {
        switch report {
        case .began(let version, let process, let failures):
            guard processID == nil else { throw ChildChannel.Malformed() }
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
            guard let socket = channel?.takeDescriptor() else { throw ChildChannel.Malformed() }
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
        listens(false)
        while let answer = questions.popFirst() { answer("waiting") }
        guard !isInSidecar else { return handler(.lost(why ?? "the state threads exited")) }
        // A launcher that has started one before can start the next.
        guard channel.hasReceived || restarts > 0 else {
            isInSidecar = true
            return start()
        }
        ended(why)
    }

    /// Ends the process permanently, and gives up the directory so that another sidecar can lock it.
    func release() {
        directory = nil
        if let channel = channel.take() { sockets.unwatch(channel.descriptor) }
        tellLauncher(.endState, [])
        listens(false)
    }

    private func ended(_ why: String?) {
        if .now() - startedAt >= StateService.settled { pause = StateService.pauseMinimum }
        sockets.later(pause) { [self] in start() }
        pause = min(pause * 2, StateService.pauseMaximum)
        startedAt = .now()
        restarts += 1
        handler(.ended(why))
    }

    // MARK: Sending

    /// A request is dropped while there is no process.
    func send(_ request: StateRequest, descriptor: Int32 = -1) {
        guard let channel, settings != nil else { return }
        channel.add(request.frame, descriptor: descriptor)
        guard !isFlushScheduled else { return }
        isFlushScheduled = true
        sockets.atTurnsEnd(self)
    }

    func endTurn() {
        isFlushScheduled = false
        flush()
    }

    /// A state that leaves too much unread loses its replicas' sessions, until it has caught up.
    private func flush() {
        guard let channel else { return }
        let isDone = channel.flush()
        if wantsRoom == isDone {
            wantsRoom = !isDone
            sockets.change(channel.descriptor, to: SocketEvents.input | (isDone ? 0 : SocketEvents.output))
        }
        if isDone, processID != nil, settings != nil { listens(true) }
        guard isListening, channel.unsentBytes > Limits.stateBacklogMaximum else { return }
        let text =
            "the state has \(channel.unsentBytes) bytes unread; ignoring replicas until it catches up"
        handler(.report(.log(.warning, text)))
        listens(false)
    }

    private func listens(_ isListening: Bool) {
        guard isListening != self.isListening else { return }
        self.isListening = isListening
        handler(.listens(isListening))
    }

    // MARK: Clients

    /// - Parameter socket: listening and non-blocking. It stays the caller's, and open.
    func listen(_ socket: Int32) {
        listener = socket
        guard channel != nil, settings != nil else { return }
        let copy = fcntl(socket, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { return handler(.lost("\(SystemError("cannot duplicate the listener"))")) }
        send(.listen, descriptor: copy)
    }

    /// - Parameter socket: a connection that was accepted elsewhere. It is given away.
    func adopt(_ socket: Int32, from address: String) {
        if waiting.count + (channel?.leaving.count ?? 0) >= Limits.childChannelDescriptorsMaximum / 2 {
            Glibc.close(socket)
        } else if channel == nil || settings == nil {
            waiting.append((socket, address))
        } else {
            send(.adopt(from: address), descriptor: socket)
        }
    }

    /// Without subscribers in other workloads the state doesn't report what is published.
    func watch(_ isWatched: Bool) {
        self.isWatched = isWatched
        send(.watch(isWatched))
    }

    /// Calls `answer` with `SharedState.role`, once the state has handled all that was sent before.
    func role(_ answer: @escaping (String?) -> Void) {
        guard channel != nil, settings != nil else { return answer("waiting") }
        questions.append(answer)
        send(.role)
    }

    // MARK: The end

    /// Waits until the state has written everything and has ended. False: the time has passed first.
    ///
    /// Acknowledged writes may wait behind a large change, so the timeout begins again for as long as the state computes.
    func close(atMost duration: MonotonicTime.Duration) -> Bool {
        guard let channel, settings != nil, processID != nil else { return true }
        channel.add(StateRequest.close.frame)
        var deadline = MonotonicTime.current() + duration
        let latest = deadline + Limits.stateClosingDuration
        while true {
            let now = MonotonicTime.current()
            guard now < deadline else { return false }
            let events = POLLIN | (channel.flush() ? 0 : POLLOUT)
            _ = channel.wait(for: events, milliseconds: Int32(clamping: (deadline - now).milliseconds) + 1)
            guard channel.fill() != .end else { return true }
            while let frame = try? channel.next() {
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
    /// Bytes that may wait in the sidecar for the state's process.
    static let stateBacklogMaximum = 128 << 20
}
