// Hosts that keep a project and its volumes, through faults and a person's commands, on virtual time.
//
// Theory of operation
//
//   Each host runs the product's runner. The product's own steps examine, copy, adopt, move, back up and delete the data, and its
//   planner runs the commands. All of them run as simulated processes (`Kernel`), whose system calls reach disks that lose unsynced
//   changes, and links that break. The world provides the launcher, the programs and the network between the runners (`Hosts`).
//
//   A process takes no time until it waits, and the clock then jumps to the next deadline. Faults and writes happen at whole seconds.
//   Heartbeats and leases repeat themselves while nothing happens, so `skip` moves only the wall clock and the schedule of jobs.
//   That is how minutes pass between two copies.

import Glibc
import Placement
import Primitives
import Workloads

final class DomainWorld {
    static let paths = MeshPaths(
        runtime: "/run", state: "/state", config: "/etc/mesh", cache: "/var/cache/mesh")
    static let firstSecond: Int = 1_800_000_000
    private static let firstMillisecond: Int = 1_000_000
    /// The kernel writes all changes to the disk at this interval.
    private static let writebackSeconds: Int = 30

    let scenario: DomainScenario
    let defect: DomainDefect?
    private(set) var hosts: [DomainMachine] = []
    var random: SeededRandom
    var ledger = DomainLedger()
    var outcome = DomainOutcome()
    var backups: [StoredBackup] = []
    var links: [(caller: DomainMachine, callee: DomainMachine, socket: SocketEnd)] = []
    /// Until then links break now and then.
    var lossyUntil: Int = 0
    /// The typed command is killed at its next request about an order, or its next wait, but so many.
    var interruption: Int?
    private(set) var processes: [SimulatedProcess] = []
    /// The contents of the store that the hosts' disks refer to.
    var savedReplicas: [[String: StoreReplica.Entry]] = []
    /// The checks read the same records of volumes every second.
    var decodedRecords: [[UInt8]: VolumeRecord] = [:]
    /// The monotonic clock of all hosts.
    private(set) var milliseconds: Int = DomainWorld.firstMillisecond
    private var timers: [(milliseconds: Int, action: () -> Void)] = []
    private var skipped: Int = 0
    private var wallNanoseconds: Int = 0
    private var numbers: Int = 1
    private let isTraced: Bool

    init(_ scenario: DomainScenario, _ defect: DomainDefect?, isTraced: Bool) {
        (self.scenario, self.defect, self.isTraced) = (scenario, defect, isTraced)
        random = SeededRandom(seed: scenario.seed)
        let shared: SimulatedDisk = makeDisk()
        hosts = (0..<scenario.hosts).map {
            DomainMachine(index: $0, installHost($0, machine: UInt64($0 + 1)), shared: shared, in: self)
        }
        hosts.last?.isEarlier = scenario.hasEarlierHost
    }

    var volumes: [String] { scenario.volumes }

    func host(_ name: String) -> DomainMachine? { hosts.first { $0.name == name } }

    func trace(_ host: DomainMachine?, _ text: @autoclosure () -> String) {
        if isTraced {
            outcome.trace.append("\(time).\("\(milliseconds)".suffix(3)) \(host?.name ?? "--") \(text())")
        }
    }

    func count(_ event: DomainOutcome.Event) { outcome.counts[event, default: 0] += 1 }

    func number(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }

    /// A number above all earlier ones, for inodes, processes and revisions.
    func nextNumber() -> Int {
        numbers += 1
        return numbers
    }

    // MARK: Clocks

    /// The seconds since the start of the history.
    var time: Int { (milliseconds - DomainWorld.firstMillisecond) / 1_000 }
    var now: MonotonicTime { MonotonicTime(nanoseconds: UInt64(milliseconds) * 1_000_000) }
    var scheduleTime: MonotonicTime { now + .seconds(UInt64(skipped)) }
    /// In seconds since 1970.
    var wallSeconds: Int { DomainWorld.firstSecond + time + skipped }

    /// In nanoseconds since 1970. Each reading is later than the last one.
    func readWallClock() -> Int {
        wallNanoseconds = max(
            wallNanoseconds + 2_000, (wallSeconds * 1_000 + milliseconds % 1_000) * 1_000_000)
        return wallNanoseconds
    }

    func skip(seconds: Int) {
        skipped += seconds
        writeBack()
        trace(nil, "\(seconds) s pass")
    }

    private func writeBack() {
        for host in hosts where host.isUp {
            for disk in [host.disks.system, host.disks.data, host.runtime] { disk.syncAll() }
        }
    }

    // MARK: Hosts

    func isFull(_ host: DomainMachine) -> Bool { time < host.fullUntil }

    func areLinked(_ one: DomainMachine, _ other: DomainMachine) -> Bool {
        one.isUp && other.isUp && one.side == other.side
            && (one === other || !one.isRemoved && !other.isRemoved)
    }

    // MARK: Processes

    @discardableResult
    func start(
        _ title: String, on host: DomainMachine, origin: DomainLedger.Origin,
        _ body: @escaping (SimulatedProcess) -> Int32
    )
        -> SimulatedProcess
    {
        let process = SimulatedProcess(title, on: host, origin: origin, in: self, body: body)
        if !host.isUp { process.kill() }
        processes.append(process)
        return process
    }

    func process(_ id: pid_t, on host: DomainMachine) -> SimulatedProcess? {
        processes.first { $0.id == id && $0.host === host }
    }

    /// Runs code that never waits, with the system calls of a host.
    func onHost<Value>(
        _ host: DomainMachine, as kind: DomainLedger.Origin.Kind = .other, _ work: () throws -> Value
    ) rethrows -> Value {
        try SimulatedProcess("the world", on: host, origin: .init(kind, at: time), in: self, body: nil)
            .enter(work)
    }

    /// Runs the processes in a random order, until all of them wait.
    func runProcesses() {
        var turns: Int = 0
        while case let runnable = processes.filter(\.isRunnable), !runnable.isEmpty {
            let process: SimulatedProcess = runnable[number(below: runnable.count)]
            process.resume()
            if process.exitCode != nil { processes.removeAll { $0 === process } }
            turns += 1
            precondition(turns < 1_000_000, "\(process.title) keeps running without time passing")
        }
    }

    /// Ends all processes, whose threads refer to this world.
    func end() {
        for host in hosts { kill(host, seconds: 0) }
        runProcesses()
        timers = []
        for host in hosts {
            (host.runnerProcess, host.relayProcess, host.agent, host.examinations) = (nil, nil, nil, .init())
            host.volumeServer = nil
        }
    }

    // MARK: Time

    func run(seconds: Int) {
        for _ in 0..<seconds where outcome.violation == nil { tick() }
    }

    func after(milliseconds delay: Int, _ action: @escaping () -> Void) {
        timers.append((milliseconds + delay, action))
    }

    /// Runs the processes and the timers that are due before the next whole second.
    private func finishSecond() {
        let end: Int = (milliseconds / 1_000 + 1) * 1_000
        while true {
            while let index = timers.firstIndex(where: { $0.milliseconds <= milliseconds }) {
                timers.remove(at: index).action()
            }
            runProcesses()
            let deadline: Int = processes.reduce(end) { min($0, $1.deadline) }
            milliseconds = timers.reduce(deadline) { min($0, $1.milliseconds) }
            if milliseconds == end { return }
        }
    }

    private func tick() {
        finishSecond()
        checkWrites()
        outcome.ticks += 1
        if time % DomainWorld.writebackSeconds == 0 { writeBack() }
        for host in hosts { endFaults(of: host) }
        breakLinks()
        interruptCommands()
        for host in hosts where host.isUp {
            startRunner(on: host)
            saveReplica(of: host)
            for other in hosts where other !== host { repair(host, from: other) }
            for program in host.programs { write(by: program) }
        }
        checkWrites()
        checkWriters()
        runProcesses()
    }
}
