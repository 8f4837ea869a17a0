// Sixteen databases, and one command at a time that reads and changes them.
//
// Theory of operation
//
//   A command is a function of this structure alone: of the databases, its arguments, the time and the random numbers that are
//   set before it runs. It writes its answer to `reply`, and appends to `mutations` what it changed. It knows no connection; what
//   it wants of one (to wait for a key, say) it leaves in a field that the server looks at afterwards.
//
//   An expired key is removed when a command accesses it, or by the timer, whichever is first, and in both cases a mutation says
//   so. Time is the wall clock's, fixed for a command and for a whole transaction.
//
//   Mutations know one space of keys: a key of database n > 0 is recorded with the prefix 0, n, and a key of
//   database 0 that begins with a zero byte with 0, 0. So the replicas' store needs to know of none of it.

import Primitives

package struct Keyspace {
    // MARK: State

    var databases: [Database]
    var catalog = Catalog()
    var settings = KeyspaceSettings()
    /// Roughly the bytes that all keys take; see `Footprint`.
    var footprint = 0
    var statistics = Statistics()
    var strong = StrongNeeds()
    var large = LargeWork()

    // MARK: The command that runs

    var arguments: ContiguousArray<ByteString> = []
    var command: RedisCommand?
    /// The name of the command as errors give it: `config|get`.
    var commandName: String { command?.name ?? "" }
    var reply = RESPWriter()
    /// The database of the client whose command it is.
    var selected = 0
    /// Milliseconds since 1970.
    var now: Int64 = 0
    /// Keys whose expiry is before this time have expired. Equals `now`, unless expiry is decided elsewhere.
    var ends: Int64 = 0
    var dice: CommandRandom
    /// A command of a transaction or a script doesn't wait.
    var mayWait = true
    var isInScript = false

    // MARK: What it leaves

    /// The commands' changes, in order, if they are recorded.
    package var mutations: [Mutation] = []
    /// For the leading mutations, as far as they set strings: the key's index in its database. An eventual replica's store gets
    /// the same keys in the same order, and so mostly has them at the same index.
    var mutationPositions: ContiguousArray<Int> = []
    /// Roughly the bytes of the values in `mutations`.
    var mutationBytes = 0
    /// Above this size, overwritten mutations are dropped.
    var mutationBytesMaximum = Limits.replicatedTurnBytesMaximum
    package var isRecording = true
    /// How many changes there were, recorded or not.
    var changes = 0
    /// The command waits for one of these keys.
    var wait: Wait?
    /// Keys that got elements while somebody waited for one.
    var ready: [(database: Int, key: ByteString)] = []
    /// Keyspace events, in order, if they are enabled; see `notify`.
    var events: [KeyEvent] = []
    /// A client tracks keys, so changed keys and flushes are noted; see `TrackingTable`.
    var isTracked = false
    var touched: [TouchedKey] = []
    var isEmptied = false
    /// Clients that watch a key which has changed.
    var disturbed: [ClientID] = []

    let hash: SeededHash

    package init(seed: UInt64) {
        var dice = CommandRandom(seed: seed)
        let hash = SeededHash(k0: dice.next(), k1: dice.next())
        self.hash = hash
        self.dice = dice
        databases = (0..<Limits.stateDatabases).map { _ in Database(hash: hash) }
    }

    struct Item {
        // In this order the fields take three words.
        /// Milliseconds since 1970; `never`.
        var expiry = Item.never
        var value: Value
        private var footprintShift: UInt8 = 0
        private var footprintBits: UInt16 = 0
        private var second: UInt32 = 0

        static let never: Int64 = -1

        init(_ value: Value) { self.value = value }

        /// The second of its last use.
        var touched: Int64 {
            get { Int64(second) }
            set { second = UInt32(clamping: newValue) }
        }

        /// The key's share of the keyspace's footprint, to 16 significant bits.
        var footprint: Int { Int(footprintBits) &<< Int(footprintShift) }

        /// Counts the footprint again, and returns its growth.
        mutating func measure(under key: ByteString, hasReplicas: Bool) -> Int {
            let before = footprint
            let bytes = Footprint.of(key, value, hasReplicas: hasReplicas)
            let shift = max(0, Int.bitWidth &- 16 &- bytes.leadingZeroBitCount)
            footprintShift = UInt8(truncatingIfNeeded: shift)
            footprintBits = UInt16(truncatingIfNeeded: bytes &>> shift)
            return footprint &- before
        }
    }

    struct Database {
        var items: HashTable<Item>
        /// Keys that expire, by their time.
        var expiries = ScoreTree()
        /// This database's share of the keyspace's footprint.
        var footprint = 0
        /// The clients that watch each key.
        var watched: HashTable<[Watch]>
        /// The clients that are blocked on each key, the longest waiting first.
        var waiting: HashTable<[ClientID]>

        init(hash: SeededHash) {
            items = HashTable(hash: hash)
            watched = HashTable(hash: hash)
            waiting = HashTable(hash: hash)
        }
    }

    /// The requirements that a strong state's other replicas place on this one.
    struct StrongNeeds {
        /// Another replica runs release 0.1.0, and would forget consumer groups.
        var hasOlder = false
        /// The events that they publish, and those of them that go into the entry which is being made.
        var wantedEvents: KeyEventClasses = []
        var sharedEvents: KeyEventClasses = []
        /// The events that the entry which is being applied names itself.
        var toldEvents: KeyEventClasses = []
    }

    struct Watch {
        let client: ClientID
        /// The key had expired, and was still there, when it was watched.
        var wasExpired: Bool
    }

    struct Statistics: Sendable {
        var hits = 0
        var misses = 0
        var expired = 0
    }
}

/// A connection's number, as CLIENT ID says it. Never used twice.
package struct ClientID: Hashable, Comparable, Sendable {
    package let number: UInt64
    package init(_ number: UInt64) { self.number = number }
    package static func < (left: ClientID, right: ClientID) -> Bool { left.number < right.number }
}

/// The condition that a blocking command waits for.
struct Wait {
    enum Purpose {
        case pop(from: ListEnd)
        case move(from: ListEnd, to: ListEnd, destination: ByteString)
        case popMany(from: ListEnd, count: Int)
        case popScore(highest: Bool)
        case popScores(highest: Bool, count: Int)
        /// 0: all there are.
        case read(after: [ByteString: EntryID], count: Int)
        case readGroup(GroupRead)
        /// The group's leader is asked again; see StateServer+Group.swift. `group`: that of XREADGROUP.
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
    var purpose: Purpose
    /// Milliseconds; 0: no limit.
    var timeout: Int64
}

enum ListEnd {
    case left, right
}
