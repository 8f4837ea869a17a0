// A process of a simulated host. It runs the product's code on a thread of its own, and its system calls reach this object.
//
// Theory of operation
//
//   Only one thread runs at a time, until its process waits or ends. The world then chooses the next one by its seed.
//
//   A thread can't be killed, and the product's `defer` and `try?` would go on after an error. So a killed process is fenced: each
//   further call fails and changes nothing, and its clock runs ahead so that every wait ends.

import Glibc
import HostSupport
import InterceptedCalls

final class SimulatedProcess: @unchecked Sendable {
    /// The descriptor by which every process reaches its agent's `AgentOutboundDialer`.
    static let agentDescriptor: Int32 = 4

    unowned let world: DomainWorld
    let host: DomainMachine
    let id: pid_t
    let title: String
    /// The command or job on whose behalf the process runs, also on another host.
    let origin: DomainLedger.Origin
    var files: [Int32: OpenFile] = [:]
    var streams: [Int: DirectoryStream] = [:]
    /// The descriptors for the next posix_spawn(3), by their numbers in the child.
    var inherited: [Int32: OpenFile] = [:]
    /// Is called when the process has ended, or was killed.
    var atEnd: [() -> Void] = []
    /// The children that are killed when this process ends.
    private var dependents: [SimulatedProcess] = []
    /// Handles a signal, and returns whether the process survives it.
    var signalHandler: ((Int32) -> Bool)?
    /// The token under which an epoll instance watches the process's signalfd.
    var signalToken: UInt64?
    var hasReadSignal: Bool = false
    /// Whether the process belongs to a synchronous copy, whose processes last as long as the volume server.
    var isStreaming: Bool = false
    private(set) var exitCode: Int32?
    private(set) var isKilled: Bool = false
    /// How far the clocks of a killed process are ahead, in seconds.
    private(set) var lead: Int = 0
    private var thread: ProcessThread?
    private var body: ((SimulatedProcess) -> Int32)?
    private var condition: () -> Bool = { true }
    /// When the current wait times out, on the world's clock.
    private(set) var deadline: Int = .max

    /// - Parameter body: nil for a process that only lends its calls to the world's own thread.
    init(
        _ title: String, on host: DomainMachine, origin: DomainLedger.Origin, in world: DomainWorld,
        body: ((SimulatedProcess) -> Int32)?
    ) {
        (self.title, self.host, self.origin, self.world, self.body) = (title, host, origin, world, body)
        id = pid_t(4 * world.nextNumber())
        files[SimulatedProcess.agentDescriptor] = OpenFile(socket: SocketEnd(.agent))
    }

    /// Sends the system calls of simulated processes to their objects, and lets them start children.
    static func install() {
        intercepted_stay_on_processor()
        intercepted_set_handler { process, call, arguments in
            Unmanaged<SimulatedProcess>.fromOpaque(process).takeUnretainedValue()
                .answer(call, CallArguments(values: arguments))
        }
        VolumeWorkerSpawner.start = { parentDeathSignal, body in
            guard let pointer = intercepted_enter(nil) else { preconditionFailure("no process is running") }
            defer { intercepted_enter(pointer) }
            let parent: SimulatedProcess = Unmanaged.fromOpaque(pointer).takeUnretainedValue()
            guard !parent.isKilled else { return nil }
            let id: pid_t = parent.startChild("worker", files: parent.files, body)
            if parentDeathSignal != nil, let child = parent.children[id] { parent.adopt(child) }
            return id
        }
    }

    /// Runs `work` on the calling thread, with the system calls of this process.
    func enter<Value>(_ work: () throws -> Value) rethrows -> Value {
        let previous: UnsafeMutableRawPointer? = intercepted_enter(Unmanaged.passUnretained(self).toOpaque())
        defer { intercepted_enter(previous) }
        return try work()
    }

    /// Runs the world's own code in the middle of a process.
    func outside<Value>(_ work: () -> Value) -> Value {
        let previous: UnsafeMutableRawPointer? = intercepted_enter(nil)
        defer { intercepted_enter(previous) }
        return work()
    }

    func startChild(_ name: String, files: [Int32: OpenFile], _ body: @escaping () -> Int32) -> pid_t {
        let child: SimulatedProcess = world.start(name, on: host, origin: origin) { _ in body() }
        child.files.merge(files) { $1 }
        child.isStreaming = isStreaming
        children[child.id] = child
        return child.id
    }

    var children: [pid_t: SimulatedProcess] = [:]

    // MARK: Scheduling

    var isAlive: Bool { !isKilled && exitCode == nil }

    var isRunnable: Bool { isKilled || deadline <= world.milliseconds || condition() }

    /// Runs the process until it waits or ends.
    func resume() {
        if let body = body.take() {
            guard !isKilled else { return end(code: 137) }
            thread = ProcessThread.idle { [self] in
                let code: Int32 = UserNotices.deliverNotices(to: { text in self.outside { self.say(text) } })
                {
                    enter { body(self) }
                }
                end(code: code)
            }
        }
        thread?.resume()
        if exitCode != nil { thread.take()?.release() }
    }

    func say(_ text: String) {
        if !isKilled { world.trace(host, "\(title): \(text.split(separator: "\n").joined(separator: " "))") }
    }

    private func end(code: Int32) {
        (exitCode, files, children) = (isKilled ? 137 : code, [:], [:])
        for child in dependents { child.kill() }
        for handler in atEnd { handler() }
        (atEnd, dependents, signalHandler) = ([], [], nil)
    }

    /// - Parameter milliseconds: negative for no timeout.
    /// - Returns: whether the condition holds.
    @discardableResult
    func wait(milliseconds: Int = -1, until isMet: @escaping () -> Bool = { false }) -> Bool {
        guard !isMet() else { return true }
        guard milliseconds != 0, !isKilled else { return false }
        guard let thread else { preconditionFailure("\(title) waits on the world's own thread") }
        (condition, deadline) = (isMet, milliseconds < 0 ? .max : world.milliseconds + milliseconds)
        thread.yield()
        (condition, deadline) = ({ true }, .max)
        return isMet()
    }

    func kill() {
        guard exitCode == nil else { return }
        (isKilled, files, inherited) = (true, [:], [:])
    }

    /// Kills the child when this process ends, as a parent-death signal does.
    func adopt(_ child: SimulatedProcess) { dependents = dependents.filter(\.isAlive) + [child] }

    func receive(signal: Int32) {
        if signal != 0, signalHandler?(signal) != true { kill() }
    }

    /// Only some processes see `/proc`, because a snapshot would try to pause the programs that it lists.
    var seesProcesses: Bool { origin.kind == .runner || origin.deliversEdits && world.scenario.hasBind }

    /// Answers a call of a killed process.
    func fence(_ call: InterceptedCall) -> Int {
        lead += 60
        precondition(lead < 60_000_000, "\(title) doesn't end after it was killed")
        return call == .poll ? 1 : call == .posix_spawnp ? Int(EIO) : -Int(EIO)
    }
}

/// A thread that runs one process after another, in turns with the world's thread.
private final class ProcessThread: @unchecked Sendable {
    nonisolated(unsafe) private static var pool: [ProcessThread] = []
    private let ownTurn: UnsafeMutablePointer<sem_t> = .allocate(capacity: 1)
    private let worldsTurn: UnsafeMutablePointer<sem_t> = .allocate(capacity: 1)
    private var work: (() -> Void)?

    static func idle(for work: @escaping () -> Void) -> ProcessThread {
        let thread: ProcessThread = pool.popLast() ?? ProcessThread()
        thread.work = work
        return thread
    }

    private init() {
        sem_init(ownTurn, 0, 0)
        sem_init(worldsTurn, 0, 0)
        var handle = pthread_t()
        let code: Int32 = pthread_create(
            &handle, nil,
            { $0.map { Unmanaged<ProcessThread>.fromOpaque($0).takeUnretainedValue().serve() } },
            Unmanaged.passRetained(self).toOpaque())
        precondition(code == 0, "no thread can be started")
    }

    private func serve() -> UnsafeMutableRawPointer {
        while sem_wait(ownTurn) != 0 {}
        while true {
            work.take()?()
            yield()
        }
    }

    func resume() {
        sem_post(ownTurn)
        while sem_wait(worldsTurn) != 0 {}
    }

    func yield() {
        sem_post(worldsTurn)
        while sem_wait(ownTurn) != 0 {}
    }

    func release() { ProcessThread.pool.append(self) }
}
