// The volume server's end of one copy's journal: the entries that the copy's host hasn't acknowledged, and that host's progress.

import Workloads

struct JournalSession {
    enum Standing: Equatable {
        /// Syncs don't wait for the copy.
        case catchingUp
        /// Syncs wait for the copy, which is in sync once it has the entries before this position.
        case awaited(until: Int)
        case inSync
    }

    let copy: SyncedCopy
    let volumes: Set<String>
    var standing: Standing = .catchingUp
    private(set) var end: Int = 0
    private(set) var acknowledged: Int = 0
    private(set) var hasSnapshot: Bool = false
    /// When the host last acknowledged new bytes, or confirmed that it has all of them.
    private(set) var progressedAt: Int
    /// The position up to which the current connection has been given the journal, or nil if no connection has resumed it.
    private(set) var sent: Int?

    /// The retained bytes, which begin at the start of an entry. A host that has lost power resumes at such a position.
    private var entries: [(start: Int, header: [UInt8], body: [UInt8])] = []
    /// The index of the first retained entry, and of the entry that contains `sent`.
    private var first: Int = 0
    private var next: Int = 0

    init(_ copy: SyncedCopy, volumes: Set<String>, at now: Int) {
        (self.copy, self.volumes, progressedAt) = (copy, volumes, now)
    }

    private var retainedStart: Int { first < entries.count ? entries[first].start : end }

    /// An estimate of the memory that the retained entries take.
    var retainedBytes: Int { end - retainedStart + (entries.count - first) * 128 }

    var progress: JournalProgress {
        JournalProgress(
            host: copy.host, session: copy.session, end: end, acknowledged: acknowledged,
            hasSnapshot: hasSnapshot, isInSync: standing == .inSync, isConnected: sent != nil)
    }

    mutating func append(_ entry: JournalEntry) {
        entries.append((end, entry.header(session: copy.session, position: end), entry.body))
        end += JournalEntry.headerBytes + entry.body.count
    }

    mutating func disconnect() { sent = nil }

    /// Handles an acknowledgement. The first one of a connection says where to resume.
    ///
    /// - Returns: false if the session can't continue, because the host has lost something that it had acknowledged.
    mutating func acknowledge(_ message: JournalAcknowledgement, at now: Int) -> Bool {
        guard (retainedStart...(sent ?? end)).contains(message.position), message.hasSnapshot || !hasSnapshot
        else { return false }
        if message.position > acknowledged || message.position == end || sent == nil { progressedAt = now }
        if sent == nil { (sent, next) = (message.position, first) }
        (acknowledged, hasSnapshot) = (message.position, message.hasSnapshot)
        while first < entries.count, endOfEntry(first) <= acknowledged {
            entries[first] = (entries[first].start, [], [])
            first += 1
        }
        next = max(next, first)
        if first > 64, first * 2 > entries.count {
            entries.removeFirst(first)
            (next, first) = (next - first, 0)
        }
        return true
    }

    /// Passes the unsent bytes to `send` in packets, until it returns false.
    mutating func flush(packetBytes: Int, _ send: ([UInt8]) -> Bool) {
        while var position = sent, position < end {
            var (packet, index): ([UInt8], Int) = ([], next)
            packet.reserveCapacity(min(packetBytes, end - position))
            while index < entries.count, packet.count < packetBytes {
                let offset: Int = position - entries[index].start
                let count: Int = packet.count
                packet += entries[index].header.dropFirst(offset).prefix(packetBytes - packet.count)
                packet += entries[index].body.dropFirst(max(0, offset - JournalEntry.headerBytes)).prefix(
                    packetBytes - packet.count)
                position += packet.count - count
                if position == endOfEntry(index) { index += 1 }
            }
            guard send(packet) else { return }
            (sent, next) = (position, index)
        }
    }

    private func endOfEntry(_ index: Int) -> Int {
        index + 1 < entries.count ? entries[index + 1].start : end
    }
}
