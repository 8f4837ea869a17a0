import Primitives

/// The server's state of one connection.
final class StateClient {
    let id: ClientID
    /// The peer's address as CLIENT LIST shows it, such as `127.0.0.1:40000`.
    let address: String
    let localAddress: String
    let opened: Now
    var lastUse: Now

    // MARK: Input and output

    var parser = RequestParser()
    /// Whether all complete requests have been run, so that the connection needs more input to make progress.
    var isHungry = true
    /// The bytes that this connection has sent and that haven't been run yet, as counted in the server's total `unreadInput`.
    var unreadInput = 0
    /// Replies and push messages that are waiting to be sent.
    var output: [UInt8] = []
    /// Whether the connection is in the server's list of connections with pending output.
    var isListed = false
    /// Whether the connection currently accepts no more output.
    var isPaused = false
    /// Whether the connection is in the server's list of connections with waiting requests.
    var isWaiting = false
    /// Whether the connection reads no more input, and will close once its output has been sent.
    var isClosing = false

    // MARK: Settings chosen by the client

    var version: UInt8 = 2
    var database = 0
    var name = ByteString.empty
    var libraryName = ByteString.empty
    var libraryVersion = ByteString.empty
    var isAuthenticated: Bool
    var user = ACLUser.defaultName
    /// Whether the client has logged in as an ACL user, or has changed its own user with ACL SETUSER. Logging in as the default
    /// user doesn't count while that user's ACL rules require no password.
    var hasSignedIn = false
    var noEvict = false
    var replies = ReplyMode.all
    /// The client's most recent command, or nil if it hasn't run any.
    var lastCommand: RedisCommand?

    // MARK: Requests that need the Raft group; see StateServer+Group.swift

    /// The requests, in order, that must go through the Raft group before they are answered, and the requests queued behind them.
    var postponed: [PostponedCall] = []
    var asking = PostponedCallsProgress.nothing
    /// Whether reading further requests is suspended until the outstanding ones are answered.
    var isStalled = false
    /// The time at which the client's blocking command times out. The deadline stays the same when the command is retried.
    var waitDeadline: MonotonicTime?
    /// The change that must be committed before the client's output may be sent. Under strong consistency, this is the index of
    /// the last Raft log entry that the output reflects. Under eventual consistency, it is the number of the last background
    /// batch of mutations that the output reflects.
    var seen: UInt64 = 0

    // MARK: Transactions, blocking and subscriptions

    var transaction: Transaction? { didSet { isInTransaction = transaction != nil } }
    var watched: [(database: Int, key: ByteString)] = []
    var tracking: ClientTrackingOptions?
    /// Whether a key that the client watches has changed.
    var isDisturbed = false
    var blocked: BlockedState?
    var isMonitor = false
    /// The request that waits for the end of CLIENT PAUSE; the client is stalled meanwhile.
    var heldCall: ContiguousArray<ByteString>?
    var channels: [ByteString] = [] { didSet { subscriptions = channels.count + patterns.count } }
    var patterns: [ByteString] = [] { didSet { subscriptions = channels.count + patterns.count } }

    // These fields are plain values because every command reads them. Reading a collection in an object costs a runtime
    // exclusivity check, and reading a plain number doesn't.

    private(set) var isInTransaction = false
    private(set) var subscriptions = 0

    var shardChannelCount: Int { channels.count { ShardChannelNaming.shardChannelName(of: $0) != nil } }

    enum ReplyMode {
        case all, none, allButNext, allButThis
    }

    struct Transaction {
        var calls: [(command: RedisCommand, arguments: ContiguousArray<ByteString>)] = []
        var bytes = 0
        /// Whether a command was rejected while being queued, so that EXEC will fail.
        var hasFailed = false
    }

    struct BlockedState {
        let wait: BlockedCommandCondition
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

    /// Returns the client's line in CLIENT LIST.
    ///
    /// - Parameter unread: the number of received bytes that haven't been parsed yet.
    func clientListLine(now: Now, unreadBytes unread: Int) -> String {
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
            ("sub", String(channels.count - shardChannelCount)),
            ("psub", String(patterns.count)), ("ssub", String(shardChannelCount)),
            ("multi", String(transaction?.calls.count ?? -1)), ("qbuf", String(unread)),
            ("qbuf-free", "0"), ("argv-mem", "0"), ("multi-mem", String(transaction?.bytes ?? 0)),
            ("rbs", "1024"), ("rbp", "0"), ("obl", String(output.count)), ("oll", "0"), ("omem", "0"),
            ("tot-mem", String(output.capacity + unread)), ("events", "r"),
            ("cmd", lastCommand?.name ?? "NULL"), ("user", user.text), ("redir", String(redirectClientID)),
            ("resp", String(version)),
        ]
        return fields.map { "\($0)=\($1)" }.joined(separator: " ")
    }
}
