// Events that the leader of a strong state passes on, so that each replica publishes those of the command.
//
// Theory of operation
//
//   Replicas say in their hellos which classes of events they publish. The leader puts those into each entry, as
//   mutations of a key that is in no database, which release 0.1.0 therefore skips. The first names the classes; of these
//   a follower publishes what the entry says, and of others what it guesses from the changes.

import Primitives

extension Keyspace {
    private static let eventsKey = ByteString([0, 0xE0])

    /// Runs before the leader's commands; `strong.sharedEvents` is cleared after them.
    mutating func shareEvents() {
        strong.sharedEvents = strong.wantedEvents
        guard !strong.sharedEvents.isEmpty else { return }
        var out = CompactWriter()
        out.unsigned(UInt64(strong.sharedEvents.rawValue))
        record(.removeMember(Keyspace.eventsKey, ByteString(out.bytes)))
    }

    mutating func share(_ kind: KeyEventClasses, _ name: String, _ key: ByteString) {
        var out = CompactWriter()
        out.unsigned(UInt64(kind.rawValue))
        out.string(ByteString(name))
        out.string(stored(key))
        record(.addMember(Keyspace.eventsKey, ByteString(out.bytes)))
    }

    /// A mutation of a key that is in no database.
    mutating func applySharedEvent(_ mutation: Mutation) {
        guard !settings.events.isEmpty else { return }
        switch mutation {
        case .removeMember(Keyspace.eventsKey, let value):
            var reader = CompactReader(value.bytes)
            strong.toldEvents = KeyEventClasses(
                rawValue: UInt16(truncatingIfNeeded: (try? reader.unsigned()) ?? 0))
        case .addMember(Keyspace.eventsKey, let value):
            var reader = CompactReader(value.bytes)
            guard let kind = try? reader.unsigned(), UInt64(settings.events.rawValue) & kind != 0,
                let name = try? reader.string(), let stored = try? reader.string(),
                let (database, key) = Keyspace.resolve(stored), events.count < Limits.stateEventsMaximum
            else { return }
            events.append(KeyEvent(name: name.text, database: database, key: key))
        default: break
        }
    }
}
