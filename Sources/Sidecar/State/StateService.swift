// The workload's state, as the event loop sees it: connections and messages in, messages and news out.

import Glibc
import Logging
import NIOCore
import Primitives
import ReplicatedState
import SidecarProtocol
import StateFiles
import Transport

/// Starts the state's threads and passes between them and the event loop. All calls come on the event loop.
final class StateService {
    /// What the state's thread says; called on the event loop.
    enum Event: Sendable {
        case send([UInt8], to: InstanceID)
        /// Everything that was on disk has been read.
        case opened
        /// The other replicas depend on this one, or don't any more.
        case leads(Bool)
        /// For the person at the terminal.
        case told(String)
        /// What keeps a strong state from answering, or may soon; nil: nothing any more.
        case troubled(GroupTrouble?)
        /// The state can't be served any more, or never could.
        case failed(String)
    }

    struct Settings: Sendable {
        /// `namespace/name`.
        var workload: String
        var slot: StateSlot
        var group: StateGroup
        /// What the files of the workload's other kind of state bear.
        var otherGroup: StateGroup?
        var configuration: WorkloadConfiguration.State
        /// How a strong state's group begins; nil: the state is an eventual one.
        var founding: GroupFile.Beginning?
        /// It runs beside others.
        var isGuest = false
        /// It votes in a strong state, and has none of it.
        var isWitness = false
        /// What others hear while the state's thread is busy.
        var pulse: StatePulse?
        /// Where clients' messages go that other workloads may hear.
        var outbox: ChannelOutbox?
    }

    private let loop: StateLoop
    private let eventLoop: any EventLoop
    private let handler: (Event) -> Void
    private let pulse: StatePulse?
    /// Other replicas that there is a way to.
    private var replicas: Set<InstanceID> = []
    private var isPulseAwaited = false
    /// Owned by the state's thread, and touched there only.
    private let keeper = KeeperBox()

    private final class KeeperBox: @unchecked Sendable { var keeper: (any StateKeeping)? }

    init(
        _ settings: Settings, address: Endpoint, logger: Logger, eventLoop: any EventLoop,
        handler: @escaping (Event) -> Void
    ) throws(SystemError) {
        loop = try StateLoop(local: address.description)
        (self.eventLoop, self.handler) = (eventLoop, handler)
        pulse = settings.founding == nil ? nil : StatePulse()
        var settings = settings
        settings.pulse = pulse
        let given = settings
        let handler = NIOLoopBound(handler, eventLoop: eventLoop)
        let box = keeper
        try loop.start { loop in
            let keeper = given.keeper(on: loop, logger: logger) { event in
                eventLoop.execute { handler.value(event) }
            }
            box.keeper = keeper
            keeper.start()
            return keeper
        }
    }

    private func post(_ work: @escaping @Sendable (any StateKeeping) -> Void) {
        loop.post { [keeper] in if let keeper = keeper.keeper { work(keeper) } }
    }

    // MARK: Connections

    /// A listening, non-blocking socket, which is given away.
    func listen(_ socket: Int32) { loop.post { [loop] in loop.listen(socket) } }

    /// A connection that was accepted elsewhere; given away too.
    func adopt(_ socket: Int32, from address: String) {
        loop.post { [loop] in loop.adopt(socket, from: address) }
    }

    // MARK: Replicas

    func replicaUp(_ replica: InstanceID) {
        replicas.insert(replica)
        awaitPulse()
        post { $0.replicaUp(replica) }
    }

    func replicaDown(_ replica: InstanceID) {
        replicas.remove(replica)
        post { $0.replicaDown(replica) }
    }

    /// Looks after the state's thread, as long as there is somebody who could miss it.
    private func awaitPulse() {
        guard let pulse, !isPulseAwaited, !replicas.isEmpty else { return }
        isPulseAwaited = true
        eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(200)) { [self] in
            isPulseAwaited = false
            for (replica, message) in pulse.due(at: Now.current().monotonic) {
                handler(.send(message, to: replica))
            }
            awaitPulse()
        }
    }

    func received(_ message: [UInt8], from replica: InstanceID) {
        post { $0.received(message, from: replica) }
    }

    /// Hands the clients what other workloads have published, and calls `done` on the state's thread.
    func publish(_ messages: [ChannelOutbox.Message], done: @escaping @Sendable () -> Void) {
        post { keeper in
            keeper.hear(messages)
            done()
        }
    }

    /// Calls `answer` on the event loop with `SharedState.role`.
    func role(_ answer: @escaping (String?) -> Void) {
        let answer = NIOLoopBound(answer, eventLoop: eventLoop)
        post { [eventLoop] keeper in
            let role = keeper.role
            eventLoop.execute { answer.value(role) }
        }
    }

    // MARK: The end

    /// The process is to end soon.
    func leave() { post { $0.leave() } }

    /// Writes what isn't on disk yet, and ends. False when the time has passed first.
    func close(atMost span: MonotonicTime.Span) -> Bool {
        let done = ThreadLock()
        let flag = Flag()
        post { keeper in
            keeper.close {
                done.lock()
                flag.isSet = true
                done.notify()
                done.unlock()
            }
        }
        done.lock()
        defer { done.unlock() }
        while !flag.isSet { guard done.wait(atMost: span) else { return false } }
        return true
    }

    private final class Flag: @unchecked Sendable { var isSet = false }
}
