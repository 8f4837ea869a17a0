// Hosts that keep a project and its volumes, through faults and a person's commands, on virtual time.
//
// Theory of operation
//
//   The product's own steps examine, copy, adopt, move, back up and delete the data, and its planner runs the commands. They run as
//   simulated processes (`Kernel`), whose system calls reach disks that lose unsynced changes, and links that break. The world
//   imitates only the runner and its programs, around the product's placer and leases (`Hosts`).
//
//   A tick is a second, and a process takes no time until it waits. Heartbeats and leases repeat themselves while nothing happens,
//   so `skip` moves only the wall clock and the schedule of jobs. That is how minutes pass between two copies.

import Primitives
import Workloads

final class DomainWorld {
    static let paths = MeshPaths(
        runtime: "/run", state: "/state", config: "/etc/mesh", cache: "/var/cache/mesh")
    static let firstSecond: Int = 1_800_000_000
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
    private(set) var time: Int = 0
    private var skipped: Int = 0
    private var wallNanoseconds: Int = 0
    private var numbers: Int = 1
    private let isTraced: Bool

    init(_ scenario: DomainScenario, _ defect: DomainDefect?, isTraced: Bool) {
        (self.scenario, self.defect, self.isTraced) = (scenario, defect, isTraced)
        random = SeededRandom(seed: scenario.seed)
        let shared: SimulatedDisk = makeDisk()
        hosts = (0..<scenario.hosts).map {
            DomainMachine(
                index: $0, installHost($0, machine: UInt64($0 + 1)), runtime: makeDisk(), shared: shared)
        }
        hosts.last?.isEarlier = scenario.hasEarlierHost
    }

    var volumes: [String] { scenario.volumes }

    func host(_ name: String) -> DomainMachine? { hosts.first { $0.name == name } }

    func trace(_ host: DomainMachine?, _ text: @autoclosure () -> String) {
        if isTraced { outcome.trace.append("\(time) \(host?.name ?? "--") \(text())") }
    }

    func count(_ event: DomainOutcome.Event) { outcome.counts[event, default: 0] += 1 }

    func number(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }

    /// A number above all earlier ones, for inodes, processes and revisions.
    func nextNumber() -> Int {
        numbers += 1
        return numbers
    }

    // MARK: Clocks

    var milliseconds: Int { (time + 1_000) * 1_000 }
    var now: MonotonicTime { MonotonicTime(nanoseconds: UInt64(milliseconds) * 1_000_000) }
    var scheduleTime: MonotonicTime { now + .seconds(UInt64(skipped)) }
    /// In seconds since 1970.
    var wallSeconds: Int { DomainWorld.firstSecond + time + skipped }

    /// In nanoseconds since 1970. Each reading is later than the last one.
    func readWallClock() -> Int {
        wallNanoseconds = max(wallNanoseconds + 20_000, wallSeconds * 1_000_000_000)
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

    func isHeard(_ host: DomainMachine) -> Bool { host.isUp && host.memory.heardAt <= time }

    func areLinked(_ one: DomainMachine, _ other: DomainMachine) -> Bool {
        one.isUp && other.isUp && one.side == other.side
            && (one === other || !one.isRemoved && !other.isRemoved)
    }

    // MARK: Processes

    @discardableResult
    func start(
        _ title: String, on host: DomainMachine, origin: DomainLedger.Origin, _ body: @escaping () -> Int32
    )
        -> SimulatedProcess
    {
        let process = SimulatedProcess(title, on: host, origin: origin, in: self, body: body)
        if !host.isUp { process.kill() }
        processes.append(process)
        return process
    }

    /// Runs code that never waits, with the system calls of a host.
    func onHost<Value>(_ host: DomainMachine, _ work: () throws -> Value) rethrows -> Value {
        try SimulatedProcess("the world", on: host, origin: .init(.other, at: time), in: self, body: nil)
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
        for host in hosts { host.memory.examinations = [:] }
    }

    // MARK: Time

    func run(seconds: Int) {
        for _ in 0..<seconds where outcome.violation == nil { tick() }
    }

    private func tick() {
        time += 1
        outcome.ticks += 1
        if time % DomainWorld.writebackSeconds == 0 { writeBack() }
        for host in hosts { endFaults(of: host) }
        breakLinks()
        interruptCommands()
        for host in hosts where host.isUp {
            host.disks.store = host.memory.store
            write(on: host)
        }
        checkWrites()
        for host in hosts where host.isUp { listen(on: host) }
        tendLeases()
        // An examination ends within the tick, and its program then starts.
        for _ in 0..<2 {
            for host in hosts where host.isUp { settle(host) }
            runProcesses()
        }
        checkWriters()
        for host in hosts where isHeard(host) && !host.isEarlier { reconcile(host) }
        runProcesses()
        checkWrites()
    }
}
