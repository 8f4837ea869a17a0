import Primitives

/// The server's state of one connection.
final class StateClient {
    let id: ClientID
    /// As CLIENT LIST gives it: `127.0.0.1:40000`.
    let address: String
    let localAddress: String
    let opened: Now
    var lastUse: Now

    // MARK: Bytes

    var parser = RequestParser()
    /// All that arrived was run, or is the beginning of a request: only more input helps.
    var isHungry = true
    /// This connection's share of the server's `unreadInput`.
    var unreadInput = 0
    /// Replies and pushes that wait to be taken.
    var output: [UInt8] = []
    /// The connection is in the server's list of those with output.
    var isListed = false
    /// The connection takes no more bytes for now.
    var isPaused = false
    /// The connection is in the server's list of those whose requests wait.
    var isWaiting = false
    /// No more input is read, and the connection closes once its output is taken.
    var isClosing = false

    // MARK: What it has said of itself

    var version: UInt8 = 2
    var database = 0
    var name = ByteString.empty
    var libraryName = ByteString.empty
    var libraryVersion = ByteString.empty
    var isAuthenticated: Bool
    var user = AccessUser.defaultName
    /// The client has authenticated, rather than being the default user because that needs no password.
    var hasSignedIn = false
    var noEvict = false
    var replies = Replies.all
    /// nil: none has run yet.
    var lastCommand: RedisCommand?

    // MARK: What the group decides; see StateServer+Group.swift

    /// Requests that the replicas of a strong state answer together, in order.
    var postponed: [PostponedCall] = []
    var asking = Asking.nothing
    /// None of its requests is read until those are answered.
    var isStalled = false
    /// The deadline of a blocking command, across its retries.
    var waitDeadline: MonotonicTime?
    /// The last log entry that the client's output reflects; in an eventual state, the last large batch.
    var seen: UInt64 = 0

    // MARK: What it does

    var transaction: Transaction? { didSet { isInTransaction = transaction != nil } }
    var watched: [(database: Int, key: ByteString)] = []
    var tracking: TrackingOptions?
    /// A key that it watches has changed.
    var isDisturbed = false
    var blocked: Blocked?
    var isMonitor = false
    /// The request that waits for the end of CLIENT PAUSE; the client is stalled meanwhile.
    var heldCall: ContiguousArray<ByteString>?
    var channels: [ByteString] = [] { didSet { subscriptions = channels.count + patterns.count } }
    var patterns: [ByteString] = [] { didSet { subscriptions = channels.count + patterns.count } }

    // Every command reads these fields. Unlike a collection, a plain number in an object is read without the runtime's
    // exclusivity check.

    private(set) var isInTransaction = false
    private(set) var subscriptions = 0

    var shardChannels: Int { channels.count { Shard.name(of: $0) != nil } }

    enum Replies {
        case all, none, allButNext, allButThis
    }

    struct Transaction {
        var calls: [(command: RedisCommand, arguments: ContiguousArray<ByteString>)] = []
        var bytes = 0
        /// A call was refused: EXEC will be too.
        var hasFailed = false
    }

    struct Blocked {
        let wait: Wait
        let database: Int
        let since: MonotonicTime
    }

    init(id: ClientID, address: String, localAddress: String, now: Now, isAuthenticated: Bool) {
        self.id = id
        self.address = address
        self.localAddress = localAddress
        opened = now
        lastUse = now
        self.isAuthenticated = isAuthenticated
    }

    /// The client's line of CLIENT LIST.
    ///
    /// - Parameter unread: bytes that arrived and aren't read yet.
    func description(now: Now, unread: Int) -> String {
        var flags = ""
        if isMonitor { flags += "O" }
        if subscriptions > 0 { flags += "P" }
        if transaction != nil { flags += "x" }
        if blocked != nil || heldCall != nil { flags += "b" }
        if let tracking {
            flags += "t" + (tracking.isBroken ? "R" : "") + (tracking.isBroadcast ? "B" : "")
        }
        if isDisturbed { flags += "d" }
        if isClosing { flags += "c" }
        if noEvict { flags += "e" }
        let fields: [(String, String)] = [
            ("id", String(id.number)), ("addr", address), ("laddr", localAddress), ("fd", String(id.number)),
            ("name", name.text), ("age", String((now.monotonic - opened.monotonic).milliseconds / 1000)),
            ("idle", String((now.monotonic - lastUse.monotonic).milliseconds / 1000)),
            ("flags", flags.isEmpty ? "N" : flags), ("db", String(database)),
            ("sub", String(channels.count - shardChannels)),
            ("psub", String(patterns.count)), ("ssub", String(shardChannels)),
            ("multi", String(transaction?.calls.count ?? -1)), ("qbuf", String(unread)),
            ("qbuf-free", "0"), ("argv-mem", "0"), ("multi-mem", String(transaction?.bytes ?? 0)),
            ("rbs", "1024"), ("rbp", "0"), ("obl", String(output.count)), ("oll", "0"), ("omem", "0"),
            ("tot-mem", String(output.capacity + unread)), ("events", "r"),
            ("cmd", lastCommand?.name ?? "NULL"), ("user", user.text), ("redir", String(redirectionNumber)),
            ("resp", String(version)),
        ]
        return fields.map { "\($0)=\($1)" }.joined(separator: " ")
    }
}
