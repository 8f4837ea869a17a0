/// A row of the command table: a command's description for COMMAND, and its implementation.
final class RedisCommand: Sendable {
    /// In small letters; a subcommand has its command's name before it: `config|get`.
    let name: String
    /// How many words a call has, the name among them; a negative number is the least there may be.
    let arity: Int
    let group: Group
    /// The version of Redis that brought it.
    let since: String
    let flags: Flags
    /// First, last and step of the arguments that are keys; zeros: none, or `specs` alone says it.
    let keys: (first: Int, last: Int, step: Int)
    /// `FLAGS… @begin find`, several divided by ` | `: see `KeySpec`.
    let specs: String
    /// ACL categories, without their `@`.
    let categories: String
    let tips: String
    let summary: String
    let conditional: Condition
    let modes: Modes
    let run: Body
    let subcommands: [RedisCommand]
    /// The command's index in `CommandTable.numbered`. The table sets it, once, before anybody reads it.
    nonisolated(unsafe) var number = 0

    init(
        _ name: String, _ arity: Int, _ group: Group, _ since: String, _ flags: Flags,
        keys: (Int, Int, Int) = (0, 0, 0), specs: String = "", acl: String = "", tips: String = "",
        conditional: Condition = .never, modes: Modes = .all, _ summary: String, _ run: Body,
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

    enum Body: Sendable {
        /// A function of the keyspace alone.
        case data(@Sendable (inout Keyspace) throws(RedisError) -> Void)
        /// A function that needs the server's connections.
        case server(@Sendable (inout StateServer) throws(RedisError) -> Void)
        /// The command has subcommands and does nothing itself.
        case container
    }

    /// Whether the command's effect depends on a condition that two replicas may both find true: under `eventual` such a command
    /// is atomic on its own replica only.
    enum Condition: Sendable {
        case never, always
        /// With one of these words among its options.
        case withWords([StaticString])
        /// The same for options that stand between the key and the members, which may be spelled like options.
        case withLeadingWords([StaticString], among: [StaticString])
    }

    struct Modes: OptionSet, Sendable {
        let rawValue: UInt8
        /// A single replica without peers.
        static let none = Modes(rawValue: 1)
        static let eventual = Modes(rawValue: 2)
        static let strong = Modes(rawValue: 4)
        static let all: Modes = [.none, .eventual, .strong]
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
        /// A read-only script may not call this command either. COMMAND doesn't show the flag.
        static let mayReplicate = Flags(rawValue: 1 << 13)
        static let noMandatoryKeys = Flags(rawValue: 1 << 14)
        static let protected = Flags(rawValue: 1 << 15)
        static let noAsyncLoading = Flags(rawValue: 1 << 16)
        static let noMulti = Flags(rawValue: 1 << 17)
        static let movableKeys = Flags(rawValue: 1 << 18)
        static let allowBusy = Flags(rawValue: 1 << 19)
        // Flags for a strong state, which COMMAND doesn't show. The command may write, though it lacks the write flag.
        static let needsLeader = Flags(rawValue: 1 << 28)
        static let writesCatalog = Flags(rawValue: 1 << 29)
        static let readsCatalog = Flags(rawValue: 1 << 30)

        /// In the order in which Redis tells them.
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

    func allowsCount(_ count: Int) -> Bool { arity >= 0 ? count == arity : count >= -arity }
}

/// Where a command's keys are. `@2` or `@WORD:1`: where they begin; then `a:b:c`, the last key counted from
/// the first, the step and the limit, or `#a:b:c`, where their number stands, the first key and the step.
struct KeySpec {
    var flags: [Substring] = []
    var begin: Substring = ""
    var find: Substring = ""

    static func all(_ text: String) -> [KeySpec] {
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

    /// Indices of the keys in a call; nil: its arguments can't be read so.
    func positions(in arguments: ContiguousArray<ByteString>) -> [Int]? {
        guard let begin = beginning(arguments) else { return [] }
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

    private func beginning(_ arguments: ContiguousArray<ByteString>) -> Int? {
        if let index = Int(begin) { return index }
        let parts = begin.split(separator: ":")
        guard parts.count == 2, let start = Int(parts[1]) else { return nil }
        let word = ByteString(parts[0]).lowercased
        let positions = arguments.indices.filter { $0 >= max(start, 1) && arguments[$0].lowercased == word }
        // SORT and GEORADIUS take the last of several.
        return (word.text.hasPrefix("store") ? positions.last : positions.first).map { $0 + 1 }
    }
}
