// The truth that no host of a DomainWorld knows: which writes were acknowledged, and which were given up on purpose.

struct DomainLedger {
    typealias Instance = (log: WriteLog, host: DomainMachine, hasLineage: Bool, isCommitted: Bool)

    struct Write {
        /// The epoch in which its program ran.
        let epoch: UInt64
        /// In seconds since 1970.
        let time: Int
        /// The write of another service that this one refers to.
        let named: (volume: String, write: Int)?
        var isAcknowledged: Bool = false
    }

    /// The command or job that has caused a change.
    struct Origin {
        enum Kind {
            /// These give up the writes that no copy on an answering host has.
            case takeover, restoration
            /// A person was shown some data, and gives up all other writes.
            case lostHome, acceptance, ownCopy, backup
            /// The examination after a program's start or end.
            case recording
            /// Commands that deliver edits, besides an apply.
            case edit
            /// A change of a host's labels.
            case label
            case apply, move, repair, command, runner, other
        }

        let kind: Kind
        let time: Int

        init(_ kind: Kind, at time: Int) { (self.kind, self.time) = (kind, time) }

        var choosesNewestCopy: Bool { kind == .takeover || kind == .restoration }
        var choosesData: Bool {
            choosesNewestCopy || [.lostHome, .acceptance, .ownCopy, .backup, .apply].contains(kind)
        }
        var deliversEdits: Bool { kind == .apply || kind == .edit }
        var isTyped: Bool { ![.takeover, .repair, .recording, .runner, .other].contains(kind) }
    }

    /// The writes of earlier epochs that aren't in `kept` were given up.
    struct Decision {
        let volume: String
        let epoch: UInt64
        var kept: [WriteLog]
    }

    /// By their numbers, which rise with time.
    var writes: [Write] = []
    var decisions: [Decision] = []
    /// The instances of all volumes at the last check, each with its host.
    var instances: [Instance] = []
    /// The home in the last accepted order of the first service.
    var lastHome: String = ""
    /// The hosts that a person has declared off.
    var declaredOff: Set<String> = []
    /// When a fault last changed each host's disks.
    var damagedAt: [String: Int] = [:]
    /// When each host has last written the record of a volume that isn't blocked.
    var admittedAt: [String: Int] = [:]
    /// For each host whose whole state was set back or lost, the hosts that it has yet to hear again.
    var unheard: [Int: Set<Int>] = [:]
    /// Whether a fault or a person has changed one volume without the others, or mesh has said that they may differ in time.
    var mayDifferInTime: Bool = false
    /// The writes that each host's programs hadn't synced when its image was taken.
    var pendingAtImage: [Int: [Int]] = [:]
    /// The volumes that wait, each as `HOST VOLUME`.
    var held: Set<String> = []
    /// Each host that has become a home, or has got other data as the home, with the epoch that began there.
    var claims: [(host: DomainMachine, epoch: UInt64)] = []
    /// The epochs of claims that were made without knowledge of each other. Either home's writes may be set aside.
    var contestedEpochs: Set<UInt64> = []
    /// The host that was cut off between stopping the former home's services and sending its orders for a new home.
    var isolatedClaimant: DomainMachine?
    /// For each volume with `sync`: the host that last started on it, the acknowledged writes there, and the number of decisions
    /// that people had made by then.
    var synced: [String: (host: String, writes: [Int], choices: Int)] = [:]
    /// How often a person has chosen a home or its data.
    var choices: Int = 0
    private(set) var hasHadAmnesia: Bool = false
    /// Is called with the host that is about to take the orders for another home.
    var beforeHomeChange: ((DomainMachine) -> Void)?

    mutating func noteAmnesia(of host: Int, among count: Int) {
        hasHadAmnesia = true
        unheard[host] = Set(0..<count).subtracting([host])
    }

    /// The last acknowledged write of `content`, if none of `others` has it.
    func missing(of content: WriteLog, in others: [WriteLog]) -> Int? {
        guard let index = content.lastIndex(where: { $0 >= 0 && writes[$0].isAcknowledged }) else {
            return nil
        }
        return others.contains { $0.has(index, of: content) } ? nil : content[index]
    }

    /// An acknowledged write of `other` that is later than all of `own`, and that nobody has given up.
    func newerWrite(in other: WriteLog, than own: WriteLog?, of volume: String) -> Int? {
        other.last { write in
            write > own?.last ?? -1 && writes[write].isAcknowledged
                && !decisions.contains { decision in
                    decision.volume == volume && writes[write].epoch < decision.epoch
                        && !decision.kept.contains { $0.contains(write) }
                }
        }
    }
}
