// The truth that no host of a DomainWorld knows: which writes were acknowledged, and which were given up on purpose.

struct DomainLedger {
    struct Write {
        /// The epoch in which its program ran.
        let epoch: UInt64
        /// In seconds since 1970.
        let time: Int
        var isAcknowledged = false
    }

    enum Choice {
        /// A takeover or a restore gives up the writes that no copy on an answering host has.
        case newestCopy
        /// A person was shown one directory, and gives up all other writes.
        case directory
    }

    /// The writes of earlier epochs that aren't in `kept` were given up.
    struct Decision {
        let volume: String
        let epoch: UInt64
        let kept: [[Int]]
    }

    /// By their numbers, which rise with time.
    var writes: [Write] = []
    var decisions: [Decision] = []
    /// The hosts that a person has declared off.
    var declaredOff: Set<String> = []
    /// When a fault last changed each host's disks.
    var damagedAt: [String: Int] = [:]
    /// For each host whose whole state was set back or lost, the hosts that it has yet to hear again.
    var unheard: [Int: Set<Int>] = [:]

    mutating func add(epoch: UInt64, at time: Int) -> Int {
        writes.append(Write(epoch: epoch, time: time))
        return writes.count - 1
    }

    mutating func noteAmnesia(of host: Int, among count: Int) {
        unheard[host] = Set(0..<count).subtracting([host])
    }

    /// The last acknowledged write of `content` that none of `others` has. A write has one past, so the last one stands for all.
    func missing(of content: [Int], in others: [[Int]]) -> Int? {
        guard let index = content.lastIndex(where: { writes[$0].isAcknowledged }) else { return nil }
        return others.contains { $0.count > index && $0[index] == content[index] } ? nil : content[index]
    }

    /// An acknowledged write of `other` that is later than all of `own`, and that nobody has given up.
    func newerWrite(in other: [Int], than own: [Int], of volume: String) -> Int? {
        other.last { write in
            write > own.last ?? -1 && writes[write].isAcknowledged
                && !decisions.contains { decision in
                    decision.volume == volume && writes[write].epoch < decision.epoch
                        && !decision.kept.contains { $0.contains(write) }
                }
        }
    }
}
