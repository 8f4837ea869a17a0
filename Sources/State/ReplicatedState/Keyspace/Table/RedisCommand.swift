/// A row of the command table: a command's description for COMMAND, and its implementation.
final class RedisCommand: Sendable {
    /// The lower-case name. A subcommand's name is prefixed with its command's: `config|get`.
    let name: String
    /// The number of arguments, including the command name. A negative value -n means at least n.
    let arity: Int
    let group: Group
    /// The Redis version that introduced the command.
    let since: String
    let flags: Flags
    /// The first index, last index and step of the key arguments. All are zero if there are no keys, or if only `specs` describes them.
    let keys: (first: Int, last: Int, step: Int)
    /// The key specifications, each as `FLAGS… @begin find`, separated by ` | `; see `KeySpec`.
    let specs: String
    /// ACL categories, without their `@`.
    let categories: String
    let tips: String
    let summary: String
    let conditional: ConditionalWriteKind
    let modes: ConsistencyModes
    let run: Implementation
    let subcommands: [RedisCommand]
    /// The command's index in `CommandTable.numbered`. The table sets it once, before it is ever read.
    nonisolated(unsafe) var number = 0

    init(
        _ name: String, _ arity: Int, _ group: Group, _ since: String, _ flags: Flags,
        keys: (Int, Int, Int) = (0, 0, 0), specs: String = "", acl: String = "", tips: String = "",
        conditional: ConditionalWriteKind = .never, modes: ConsistencyModes = .all, _ summary: String,
        _ run: Implementation,
        _ subcommands: [RedisCommand] = []
    ) {
        self.name = name
        self.arity = arity
        self.group = group
        self.since = since
        self.flags = flags
        self.keys = (keys.0, keys.1, keys.2)
        self.specs = specs
        self.categories = acl
        self.tips = tips
        self.summary = summary
        self.conditional = conditional
        self.modes = modes
        self.run = run
        self.subcommands = subcommands
    }

    enum Group: String, CaseIterable, Sendable {
        case generic, string, bitmap, hyperloglog, list, set
        case sortedSet = "sorted-set"
        case geo, hash, pubsub, transactions, connection
        case server, scripting, cluster, stream
        /// mesh's own commands, which Redis lacks.
        case mesh
    }

    enum Implementation: Sendable {
        /// An implementation that needs only the keyspace.
        case data(@Sendable (inout Keyspace) throws(RedisError) -> Void)
        /// An implementation that needs the server, for example its connections.
        case server(@Sendable (inout StateServer) throws(RedisError) -> Void)
        /// The command has subcommands and does nothing itself.
        case container
    }

    /// Describes when a command's effect depends on a condition that two replicas may both find true, as with SET NX. Under
    /// `eventual` consistency, such a command is atomic on its own replica only.
    enum ConditionalWriteKind: Sendable {
        case never, always
        /// The command is conditional if one of these keywords is among its options.
        case withWords([StaticString])
        /// The command is conditional if one of these keywords is among the options right after the key. Later arguments don't
        /// count, because a member may be spelled like an option. `among` lists the other options that may come first.
        case withLeadingWords([StaticString], among: [StaticString])
    }

    struct ConsistencyModes: OptionSet, Sendable {
        let rawValue: UInt8
        /// A single replica without peers.
        static let none = ConsistencyModes(rawValue: 1)
        static let eventual = ConsistencyModes(rawValue: 2)
        static let strong = ConsistencyModes(rawValue: 4)
        static let all: ConsistencyModes = [.none, .eventual, .strong]
    }

    struct Flags: OptionSet, Sendable {
        let rawValue: UInt32
        static let write = Flags(rawValue: 1)
        static let readonly = Flags(rawValue: 1 << 1)
        static let denyoom = Flags(rawValue: 1 << 2)
        static let admin = Flags(rawValue: 1 << 3)
        static let pubsub = Flags(rawValue: 1 << 4)
        static let noscript = Flags(rawValue: 1 << 5)
        static let blocking = Flags(rawValue: 1 << 6)
        static let loading = Flags(rawValue: 1 << 7)
        static let stale = Flags(rawValue: 1 << 8)
        static let skipMonitor = Flags(rawValue: 1 << 9)
        static let skipSlowlog = Flags(rawValue: 1 << 10)
        static let fast = Flags(rawValue: 1 << 11)
        static let noAuth = Flags(rawValue: 1 << 12)
        /// Marks a command that read-only scripts may not call, even without the write flag. COMMAND doesn't show this flag.
        static let mayReplicate = Flags(rawValue: 1 << 13)
        static let noMandatoryKeys = Flags(rawValue: 1 << 14)
        static let protected = Flags(rawValue: 1 << 15)
        static let noAsyncLoading = Flags(rawValue: 1 << 16)
        static let noMulti = Flags(rawValue: 1 << 17)
        static let movableKeys = Flags(rawValue: 1 << 18)
        static let allowBusy = Flags(rawValue: 1 << 19)
        // The next three flags decide where a command runs under strong consistency, and COMMAND doesn't show them. `needsLeader`
        // marks a command that must run on the Raft leader, because it may write even though it lacks the `write` flag.
        static let needsLeader = Flags(rawValue: 1 << 28)
        static let writesCatalog = Flags(rawValue: 1 << 29)
        static let readsCatalog = Flags(rawValue: 1 << 30)

        /// The name of each flag, in the order in which Redis reports them.
        static let names: [(Flags, String)] = [
            (.write, "write"), (.readonly, "readonly"), (.denyoom, "denyoom"), (.admin, "admin"),
            (.pubsub, "pubsub"), (.noscript, "noscript"), (.blocking, "blocking"), (.loading, "loading"),
            (.stale, "stale"), (.skipMonitor, "skip_monitor"), (.skipSlowlog, "skip_slowlog"),
            (.fast, "fast"), (.noAuth, "no_auth"),
            (.noMandatoryKeys, "no_mandatory_keys"), (.protected, "protected"),
            (.noAsyncLoading, "no_async_loading"), (.noMulti, "no_multi"), (.movableKeys, "movablekeys"),
            (.allowBusy, "allow_busy"),
        ]
    }

    func acceptsArgumentCount(_ count: Int) -> Bool { arity >= 0 ? count == arity : count >= -arity }
}

/// Describes which of a command's arguments are keys.
///
/// `begin` says where the search starts: at an index (`@2`), or at a keyword that is searched for from an index (`@WORD:1`).
/// `find` says how the keys follow: `lastkey:step:limit` or `#keynumindex:firstkey:step`. `lastkey` is relative to the first key,
/// or counts from the end of the arguments if it is negative.
struct KeySpec {
    var flags: [Substring] = []
    var begin: Substring = ""
    var find: Substring = ""

    static func parseAll(_ text: String) -> [KeySpec] {
        text.split(separator: "|").map { part in
            var spec = KeySpec()
            for word in part.split(separator: " ") {
                if word.first == "@" {
                    spec.begin = word.dropFirst()
                } else if word.contains(":") || word == "?" {
                    spec.find = word
                } else {
                    spec.flags.append(word)
                }
            }
            return spec
        }
    }

    /// Returns the indices of the keys in a call, or nil if the arguments don't fit this specification. The result is empty if
    /// the keys' start is unknown, or its keyword is absent.
    func keyPositions(in arguments: ContiguousArray<ByteString>) -> [Int]? {
        guard let begin = searchStartIndex(arguments) else { return [] }
        let isCounted = find.first == "#"
        let numbers = (isCounted ? find.dropFirst() : find).split(separator: ":").compactMap { Int($0) }
        guard numbers.count == 3, begin < arguments.count else { return nil }
        var first = begin
        var last = 0
        var step = max(numbers[2], 1)
        if isCounted {
            let position = begin + numbers[0]
            guard position < arguments.count, let count = arguments[position].integer, count >= 0,
                count < arguments.count
            else { return nil }
            first = begin + numbers[1]
            last = first + (Int(count) - 1) * step
            if count == 0 { return [] }
        } else {
            step = max(numbers[1], 1)
            last = numbers[0] >= 0 ? begin + numbers[0] : arguments.count + numbers[0]
            if numbers[0] < 0, numbers[2] > 1 {
                last = begin + (arguments.count - begin) / numbers[2] + numbers[0]
            }
        }
        guard last < arguments.count else { return nil }
        return last < first ? [] : Array(stride(from: first, through: last, by: step))
    }

    private func searchStartIndex(_ arguments: ContiguousArray<ByteString>) -> Int? {
        if let index = Int(begin) { return index }
        let parts = begin.split(separator: ":")
        guard parts.count == 2, let start = Int(parts[1]) else { return nil }
        let word = ByteString(parts[0]).lowercased
        let positions = arguments.indices.filter { $0 >= max(start, 1) && arguments[$0].lowercased == word }
        // If STORE is repeated, SORT and GEORADIUS use the last one.
        return (word.text.hasPrefix("store") ? positions.last : positions.first).map { $0 + 1 }
    }
}
