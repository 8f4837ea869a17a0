// Keyspace notifications for subscribers (Redis's notify.c).
//
// Theory of operation
//
//   A command that changes a key queues events with the same names and order as in Redis. While notifications are disabled, which
//   is the default, this costs one flag test. The server publishes the queued events after the command, transaction or script has
//   finished. So a client that subscribes in RESP3 and writes on the same connection never receives a message in the middle of a
//   reply.
//
//   Changes from other replicas also queue events as they are applied. Only their mutations are known, not their commands, so the
//   event is that of the simplest command with the same effect. Consecutive identical events for a key are merged. Each replica
//   publishes to its own subscribers. Events aren't sent between replicas, except by the leader under strong consistency: see
//   Keyspace+SharedEvents.swift.

import Primitives

/// `notify-keyspace-events`: which events are published, and how.
struct KeyspaceNotificationFlags: OptionSet, Sendable {
    let rawValue: UInt16

    /// Publishes on the channel `__keyspace@0__:key`, with the event as the message.
    static let keyspace = KeyspaceNotificationFlags(rawValue: 1)
    /// Publishes on the channel `__keyevent@0__:event`, with the key as the message.
    static let keyevent = KeyspaceNotificationFlags(rawValue: 1 << 1)
    static let generic = KeyspaceNotificationFlags(rawValue: 1 << 2)
    static let string = KeyspaceNotificationFlags(rawValue: 1 << 3)
    static let list = KeyspaceNotificationFlags(rawValue: 1 << 4)
    static let set = KeyspaceNotificationFlags(rawValue: 1 << 5)
    static let hash = KeyspaceNotificationFlags(rawValue: 1 << 6)
    static let sorted = KeyspaceNotificationFlags(rawValue: 1 << 7)
    static let expired = KeyspaceNotificationFlags(rawValue: 1 << 8)
    /// Accepted for compatibility. This event never occurs, because keys aren't evicted.
    static let evicted = KeyspaceNotificationFlags(rawValue: 1 << 9)
    static let stream = KeyspaceNotificationFlags(rawValue: 1 << 10)
    /// Accepted for compatibility. This event never occurs, because modules aren't supported.
    static let module = KeyspaceNotificationFlags(rawValue: 1 << 11)
    static let new = KeyspaceNotificationFlags(rawValue: 1 << 12)
    static let missed = KeyspaceNotificationFlags(rawValue: 1 << 13)

    /// The classes that Redis's letter `A` selects: all event types except key misses and new keys.
    static let most: KeyspaceNotificationFlags = [
        .generic, .string, .list, .set, .hash, .sorted, .expired, .evicted, .stream, .module,
    ]

    /// The configuration letter of each class, in the order in which CONFIG GET prints them.
    private static let letters: [(Unicode.Scalar, KeyspaceNotificationFlags)] = [
        ("g", .generic), ("$", .string), ("l", .list), ("s", .set), ("h", .hash), ("z", .sorted),
        ("x", .expired), ("e", .evicted), ("t", .stream), ("d", .module), ("n", .new), ("K", .keyspace),
        ("E", .keyevent), ("m", .missed),
    ]
}

extension KeyspaceNotificationFlags {
    /// Parses the letters of `notify-keyspace-events`. Returns nil if a letter is unknown.
    init?(_ text: ByteString) {
        self = []
        for byte in text.bytes {
            let letter = Unicode.Scalar(byte)
            if letter == "A" {
                formUnion(.most)
            } else if let found = KeyspaceNotificationFlags.letters.first(where: { $0.0 == letter }) {
                formUnion(found.1)
            } else {
                return nil
            }
        }
    }

    var text: ByteString {
        var text = ""
        // Redis prints `A` as shorthand for most event letters. When it does, it also omits `n` (new keys), although `A` doesn't
        // cover `n`.
        let isMost = isSuperset(of: .most)
        if isMost { text = "A" }
        for (letter, one) in KeyspaceNotificationFlags.letters where contains(one) {
            if isMost, KeyspaceNotificationFlags.most.union(.new).contains(one) { continue }
            text.unicodeScalars.append(letter)
        }
        return ByteString(text)
    }
}

/// A keyspace notification that is waiting to be published.
struct KeyspaceNotification: Equatable, Sendable {
    let name: String
    let database: Int
    let key: ByteString
}

extension Keyspace {
    /// Queues an event for a key of the selected database, if events of this class are enabled.
    @inline(__always)
    mutating func notifyKeyEvent(
        _ kind: KeyspaceNotificationFlags, _ name: @autoclosure () -> String, _ key: ByteString
    ) {
        if settings.events.union(strong.sharedEvents).isDisjoint(with: kind) { return }
        queueEvent(kind, name(), key)
    }

    private mutating func queueEvent(_ kind: KeyspaceNotificationFlags, _ name: String, _ key: ByteString) {
        if strong.sharedEvents.contains(kind) { recordKeyspaceEventForReplicas(kind, name, key) }
        guard settings.events.subtracting(strong.toldEvents).contains(kind),
            events.count < Limits.stateEventsMaximum
        else { return }
        events.append(KeyspaceNotification(name: name, database: selected, key: key))
    }

    mutating func takeKeyEvents() -> [KeyspaceNotification] {
        let taken = events
        events = []
        return taken
    }

    // MARK: Events for changes from other replicas

    /// Queues the event for a mutation from another replica, unless it equals the previous event.
    ///
    /// - Parameter left: for a list, the number of elements after the mutation.
    mutating func notifyKeyEvent(for mutation: Mutation, key: ByteString, listLength left: Int = 0) {
        if settings.events.isEmpty { return }
        guard let (kind, name) = Keyspace.keyEvent(for: mutation, listLength: left) else { return }
        if events.last == KeyspaceNotification(name: name, database: selected, key: key) { return }
        notifyKeyEvent(kind, name, key)
    }

    private static func keyEvent(for mutation: Mutation, listLength left: Int) -> (
        KeyspaceNotificationFlags, String
    )? {
        switch mutation {
        case .deleteAll: nil
        case .large(let change): change.key == nil ? nil : (.generic, "copy_to")
        case .delete: (.generic, "del")
        case .expire: (.expired, "expired")
        case .setExpiry(_, let time): time == nil ? (.generic, "persist") : (.generic, "expire")
        case .setString, .editString: (.string, "set")
        case .addToString: (.string, "incrby")
        case .setField: (.hash, "hset")
        case .addToField: (.hash, "hincrby")
        case .removeField: (.hash, "hdel")
        case .addMember: (.set, "sadd")
        case .removeMember: (.set, "srem")
        case .setScore: (.sorted, "zadd")
        case .addToScore: (.sorted, "zincr")
        case .removeScored: (.sorted, "zrem")
        case .setEntry(_, let id, _):
            EntryID(id) == .least ? (.stream, "xsetid") : (.stream, "xadd")
        case .removeEntry: (.stream, "xdel")
        case .insertElements(_, let index, let elements):
            (.list, index + elements.count >= left ? "rpush" : index <= 0 ? "lpush" : "linsert")
        case .setElement: (.list, "lset")
        case .removeElements(_, let index, _):
            (.list, index <= 0 ? "lpop" : index >= left ? "rpop" : "lrem")
        }
    }
}
