import Primitives
import ReplicatedState

/// A simulated replica: a core, its log on a simulated disk, and the registers on which requests run.
final class SimulatedRaft {
    enum Output {
        case send(to: Int, RaftMessage)
        case answered(UInt64, [UInt8])
        case readable([UInt64])
        case closed
    }

    let index: Int
    let configuration: RaftConfiguration
    let mutant: InjectedRaftDefect
    var clock: SimulatedClock
    var disk = SimulatedDisk()
    private(set) var queue = SimulatedDiskQueue()
    /// Nil while the process is away, or reads its log.
    private(set) var core: RaftCore?
    private var storage: RaftStorage
    /// The state after the entries that are committed here.
    private(set) var registers = Registers()
    private(set) var applied: UInt64 = 0
    /// The state after the whole log, while this replica leads.
    private var tip: Registers?
    private var installing: RaftSnapshot?
    private(set) var isRunning = false
    var isClosing = false
    /// Increases with each start and each end.
    private(set) var incarnation: UInt64 = 0
    var pausedUntil = MonotonicTime(nanoseconds: 0)
    var wakesAt: MonotonicTime?
    var isDiskBusy = false
    /// The number of effects left before the process crashes.
    var effectsLeft: Int?
    /// The next crash: its power failure, if any, and its downtime.
    var crash: (power: UInt64?, down: UInt64) = (nil, 100)
    private let members: RaftMembership?
    private var isSaveWanted = false
    var outputs: [Output] = []
    unowned let ledger: RaftLedger

    private static let group = StateGroupID([UInt8](repeating: 9, count: 16))!

    init(
        _ index: Int, isWitness: Bool, members: RaftMembership?, ledger: RaftLedger,
        mutant: InjectedRaftDefect,
        isSparing: Bool
    ) {
        self.index = index
        self.members = members
        self.ledger = ledger
        self.mutant = mutant
        clock = SimulatedClock(drift: Int64(index) * 70 - 100)
        configuration = RaftConfiguration(
            id: RaftNodeID(UInt64(index + 1)), heartbeatInterval: .milliseconds(50),
            electionTimeout: .milliseconds(200),
            isWitness: isWitness, entriesKept: 10, batchBytes: 200,
            deferral: isSparing ? .milliseconds(20) : nil)
        storage = RaftStorage(group: SimulatedRaft.group, segmentBytes: Limits.stateSegmentBytesMinimum)
    }

    var isLeading: Bool { core?.isLeader ?? false }

    // MARK: Life

    func start(at now: MonotonicTime) {
        isRunning = true
        isClosing = false
        incarnation = incarnation + 1
        registers = Registers()
        applied = 0
        tip = nil
        installing = nil
        wakesAt = nil
        isDiskBusy = false
        effectsLeft = nil
        isSaveWanted = false
        storage = RaftStorage(group: SimulatedRaft.group, segmentBytes: Limits.stateSegmentBytesMinimum)
        storage.mutant = mutant
        var effects: [RaftStorage.Effect] = []
        storage.open(&effects)
        carryOut(effects, at: now)
    }

    /// Ends the process, and drops its pending work.
    func end(random: inout SeededRandom) {
        guard isRunning else { return }
        isRunning = false
        core = nil
        incarnation = incarnation + 1
        queue.forget()
        if crash.power != nil { disk.losePower(random: &random) }
    }

    private func goesOn() -> Bool {
        guard isRunning else { return false }
        if effectsLeft == 0 { return false }
        if let left = effectsLeft { effectsLeft = left - 1 }
        return true
    }

    /// Whether the process has reached the effect at which it is to crash.
    var isOver: Bool { effectsLeft == 0 }

    // MARK: Turns

    /// An input to the core, and all that follows at once.
    func turn(at now: MonotonicTime, _ input: (inout RaftCore, MonotonicTime) -> Void) {
        guard isRunning, core != nil else { return }
        input(&core!, now)
        run(at: now)
    }

    func stepDisk(at now: MonotonicTime) {
        guard case .ended(let outcome)? = queue.step(&disk) else { return }
        var effects: [RaftStorage.Effect] = []
        storage.handle(outcome, at: now, &effects)
        carryOut(effects, at: now)
        run(at: now)
    }

    func wake(at now: MonotonicTime) {
        var effects: [RaftStorage.Effect] = []
        if let deadline = storage.nextDeadline, deadline <= now { storage.handleDeadline(at: now, &effects) }
        carryOut(effects, at: now)
        turn(at: now) { core, now in
            if let deadline = core.nextDeadline, deadline <= now { core.handleDeadline(at: now) }
        }
    }

    func close(at now: MonotonicTime) {
        isClosing = true
        var effects: [RaftStorage.Effect] = []
        storage.close(at: now, &effects)
        carryOut(effects, at: now)
    }

    var nextDeadline: MonotonicTime? { .earlier(core?.nextDeadline, storage.nextDeadline) }

    private func run(at now: MonotonicTime) {
        var isGoing = true
        while isGoing, !isClosing {
            core?.flushOutgoingMessages(at: now)
            var isSnapshotWanted = false
            var effects: [RaftStorage.Effect] = []
            let given = core?.takeEffects() ?? []
            for effect in given {
                guard goesOn() else { return }
                if case .snapshotWanted = effect {
                    isSnapshotWanted = true
                } else {
                    carryOut(effect, &effects)
                }
            }
            if isSnapshotWanted { core?.supplyRequestedSnapshot(state: registers.bytes) }
            storage.flush(at: now, &effects)
            isGoing = !given.isEmpty || !effects.isEmpty
            carryOut(effects, at: now)
            if !isGoing, isSaveWanted, let core {
                isSaveWanted = false
                isGoing = true
                storage.beginSavingSnapshot(core.persistentState(applicationState: registers.bytes))
            }
        }
    }

    private func carryOut(_ effect: RaftEffect, _ effects: inout [RaftStorage.Effect]) {
        switch effect {
        case .persist(let record):
            ledger.see(record, of: self)
            storage.append(record, &effects)
        case .send(let to, let message):
            ledger.see(message, to: to, of: self)
            outputs.append(.send(to: Int(to.number) - 1, message))
        case .committed(let index, let entry, let isRepeated):
            if !isRepeated { registers.apply(entry) }
            applied = index
            ledger.see(index, entry, isRepeated: isRepeated, registers, of: self)
        case .becameLeader(let term):
            ledger.see(leaderOf: term, self)
            var all = registers
            for entry in core?.entries(after: applied) ?? [] { all.apply(entry) }
            tip = all
        case .becameFollower: tip = nil
        case .execute(let tag, let request):
            guard let (changes, answer) = tip?.run(request) else { return }
            tip?.apply(changes)
            core?.proposeEntry(tag, changes: changes, answer: answer)
        case .answered(let number, let answer): outputs.append(.answered(number, answer))
        case .readable(let ids): outputs.append(.readable(ids))
        case .install(let snapshot):
            installing = snapshot
            storage.scheduleSnapshotInstallation(snapshot)
        case .fault(let text): ledger.report("replica \(index): \(text)")
        case .snapshotWanted, .truncated: break
        }
    }

    private func carryOut(_ effects: [RaftStorage.Effect], at now: MonotonicTime) {
        for effect in effects {
            guard goesOn() else { return }
            switch effect {
            case .perform(let job): queue.add(job)
            case .opened(let persistentState, let records): open(persistentState, records, at: now)
            case .refused(let reason): ledger.report("replica \(index) doesn't open its log: \(reason)")
            case .gapped: ledger.report("replica \(index) can't read its log")
            case .persisted(let through): core?.handlePersisted(throughRecord: through, at: now)
            case .saveWanted: isSaveWanted = true
            case .saved(let through): core?.compactLog(through: through)
            case .installed:
                guard let snapshot = installing else { return }
                installing = nil
                registers = Registers(snapshot.state)
                applied = snapshot.lastIncluded.index
                ledger.see(applied, registers, of: self)
                core?.finishSnapshotInstall(at: now)
            case .closed: outputs.append(.closed)
            case .full: break
            case .crash(let reason): ledger.report("replica \(index) ends: \(reason)")
            }
        }
    }

    private func open(_ persistentState: RaftPersistentState, _ records: UInt64, at now: MonotonicTime) {
        registers = Registers(persistentState.snapshot.state)
        applied = persistentState.snapshot.lastIncluded.index
        var core = RaftCore(
            configuration, persistentState: persistentState, records: records, forming: members, at: now,
            randomState: UInt64(index + 1) &* 0x9E37_79B9_7F4A_7C15 ^ incarnation << 32)
        core.mutant = mutant
        self.core = core
    }
}
