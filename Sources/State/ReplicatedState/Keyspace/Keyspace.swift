// The sixteen Redis databases, and the state of the one command that is running on them.
//
// Theory of operation
//
//   A data command depends only on this structure: the databases, the arguments, and the time and random numbers that are set
//   before it runs. It writes its answer to `reply`, and appends its changes to `mutations`. It has no access to the connection.
//   If it needs something from the connection, such as blocking on a key, it sets a field that the server checks afterwards.
//
//   An expired key is removed when a command accesses it or by the timer, whichever is first. Both record a mutation. The time is
//   wall clock time, and is fixed during a command or a whole transaction.
//
//   Mutations use a single key space: a key of database n > 0 is normally recorded with the prefix 0, n, and a key of database 0
//   that begins with a zero byte with the prefix 0, 0. So the replicated store needn't know about databases.

import Primitives

package struct Keyspace {
    // MARK: State

    var databases: [Database]
    var catalog = UserAndFunctionCatalog()
    var settings = KeyspaceSettings()
    /// The estimated memory use of all keys, in bytes; see `MemoryFootprint`.
    var footprint = 0
    var statistics = Statistics()
    var strong = ReplicaCompatibilityAndEvents()
    var large = BackgroundWorkState()

    // MARK: Inputs of the running command

    var arguments: ContiguousArray<ByteString> = []
    var command: RedisCommand?
    /// The command's name as it appears in error messages, such as `config|get`.
    var commandName: String { command?.name ?? "" }
    var reply = RESPWriter()
    /// The database that the calling client has selected.
    var selected = 0
    /// The current time, in milliseconds since 1970.
    var now: Int64 = 0
    /// A key counts as expired if its expiry time is before this cutoff, which normally equals `now`. Under strong consistency,
    /// keys expire only while the Raft leader is running requests or expiring keys. At other times the cutoff is `Int64.min`.
    var ends: Int64 = 0
    var dice: CommandRandomGenerator
    /// Whether the command may block. For example, this is false inside a transaction or a script.
    var mayWait = true
    var isInScript = false

    // MARK: Outputs of the running command

    /// The commands' changes, in order, if they are recorded.
    package var mutations: [Mutation] = []
    /// For each string write at the start of `mutations`, the index of the written key's item. The eventually consistent store
    /// uses these indices as lookup hints. That store receives the same keys in the same order, so it usually has them at the
    /// same indices.
    var mutationPositions: ContiguousArray<Int> = []
    /// The approximate size of the values in `mutations`, in bytes.
    var mutationBytes = 0
    /// Once `mutationBytes` exceeds this limit, `mutations` drops the string values that a later mutation overwrites.
    var mutationBytesMaximum = Limits.replicatedTurnBytesMaximum
    package var isRecording = true
    /// The total number of changes, whether or not they were recorded as mutations.
    var changes = 0
    /// The condition that the command has blocked on, or nil if it hasn't blocked.
    var wait: BlockedCommandCondition?
    /// Keys with blocked clients that may now be served, for example because elements were added.
    var ready: [(database: Int, key: ByteString)] = []
    /// Keyspace events, in order, if they are enabled; see `notifyKeyEvent`.
    var events: [KeyspaceNotification] = []
    /// Whether any client uses key tracking, in which case changed keys and flushes are recorded; see `ClientTrackingTable`.
    var isTracked = false
    var touched: [TrackedKeyChange] = []
    var isEmptied = false
    /// Clients that watch a key which has changed.
    var disturbed: [ClientID] = []

    let hash: SeededHash

    package init(seed: UInt64) {
        var dice = CommandRandomGenerator(seed: seed)
        let hash = SeededHash(k0: dice.next(), k1: dice.next())
        self.hash = hash
        self.dice = dice
        databases = (0..<Limits.stateDatabases).map { _ in Database(hash: hash) }
    }

    struct Item {
        // This field order packs an item into three machine words.
        /// The expiry time in milliseconds since 1970, or `never`.
        var expiry = Item.never
        var value: Value
        private var footprintShift: UInt8 = 0
        private var footprintBits: UInt16 = 0
        private var second: UInt32 = 0

        static let never: Int64 = -1

        init(_ value: Value) { self.value = value }

        /// The time of the key's last access, in seconds since 1970.
        var lastAccessSecond: Int64 {
            get { Int64(second) }
            set { second = UInt32(clamping: newValue) }
        }

        /// The key's share of the keyspace's footprint, to 16 significant bits.
        var footprint: Int { Int(footprintBits) &<< Int(footprintShift) }

        /// Recomputes the item's memory footprint, and returns the change in bytes.
        mutating func recomputeMemoryFootprint(key: ByteString, hasReplicas: Bool) -> Int {
            let before = footprint
            let bytes = MemoryFootprint.estimatedBytes(key, value, hasReplicas: hasReplicas)
            let shift = max(0, Int.bitWidth &- 16 &- bytes.leadingZeroBitCount)
            footprintShift = UInt8(truncatingIfNeeded: shift)
            footprintBits = UInt16(truncatingIfNeeded: bytes &>> shift)
            return footprint &- before
        }
    }

    struct Database {
        var items: HashTable<Item>
        /// The keys that have an expiry, ordered by expiry time.
        var expiries = ScoreTree()
        /// The estimated memory use of this database's keys, in bytes.
        var footprint = 0
        /// The clients that watch each key.
        var watched: HashTable<[WatchingClient]>
        /// The clients that are blocked on each key, the longest waiting first.
        var waiting: HashTable<[ClientID]>

        init(hash: SeededHash) {
            items = HashTable(hash: hash)
            watched = HashTable(hash: hash)
            waiting = HashTable(hash: hash)
        }
    }

    /// The settings that depend on the other replicas of a strongly consistent store: whether any runs an old release, and which
    /// keyspace notifications are replicated for them.
    struct ReplicaCompatibilityAndEvents {
        /// Whether another replica runs release 0.1.0. Such a replica would lose the consumer groups of streams.
        var hasOlder = false
        /// `wantedEvents` are the classes of keyspace notifications that the other replicas publish to their clients.
        /// `sharedEvents` are the classes that are being recorded for those replicas in the current Raft log entry.
        var wantedEvents: KeyspaceNotificationFlags = []
        var sharedEvents: KeyspaceNotificationFlags = []
        /// The classes of keyspace notifications that the leader has recorded in the Raft log entry being applied. This replica
        /// doesn't generate those notifications itself.
        var toldEvents: KeyspaceNotificationFlags = []
    }

    struct WatchingClient {
        let client: ClientID
        /// Whether the key had expired, but wasn't yet removed, when WATCH was called.
        var wasExpired: Bool
    }

    struct Statistics: Sendable {
        var hits = 0
        var misses = 0
        var expired = 0
    }
}

/// A connection's number, as returned by CLIENT ID. Numbers aren't reused until the server restarts.
package struct ClientID: Hashable, Comparable, Sendable {
    package let number: UInt64
    package init(_ number: UInt64) { self.number = number }
    package static func < (left: ClientID, right: ClientID) -> Bool { left.number < right.number }
}

/// The condition that a blocking command waits for.
struct BlockedCommandCondition {
    enum BlockedCommandKind {
        case pop(from: ListEnd)
        case move(from: ListEnd, to: ListEnd, destination: ByteString)
        case popMany(from: ListEnd, count: Int)
        case popScore(highest: Bool)
        case popScores(highest: Bool, count: Int)
        /// A blocked XREAD, which returns up to `count` entries after the given ID of a stream.
        case read(after: [ByteString: EntryID], count: Int)
        case readGroup(ConsumerGroupReadOptions)
        /// A blocking command that was forwarded to the Raft leader. The command is forwarded again when one of its keys may have
        /// data; see StateServer+Group.swift. `group` is the consumer group if the command is XREADGROUP.
        case ask(Value.Kind, group: ByteString?)

        var kind: Value.Kind {
            switch self {
            case .pop, .move, .popMany: .list
            case .popScore, .popScores: .sorted
            case .read, .readGroup: .stream
            case .ask(let kind, _): kind
            }
        }
    }

    var keys: [ByteString]
    var purpose: BlockedCommandKind
    /// The timeout in milliseconds, or 0 for none.
    var timeout: Int64
}

enum ListEnd {
    case left, right
}
