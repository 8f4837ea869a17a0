// Keyspace events that the Raft leader replicates, so that every replica publishes the events of the original command.
//
// Theory of operation
//
//   Each replica announces in its hello message which event classes it publishes. The leader adds events of those classes to each
//   log entry. The events are encoded as mutations of a key that belongs to no database, so release 0.1.0 skips them. An entry's
//   first such mutation lists the event classes that the entry includes. For the listed classes, a follower publishes the entry's
//   events. For other classes, the follower infers events from the changes.

import Primitives

extension Keyspace {
    private static let eventsKey = ByteString([0, 0xE0])

    /// Starts recording events for the other replicas. Call this before the leader runs commands, and clear `strong.sharedEvents`
    /// afterwards.
    mutating func beginReplicatingKeyspaceEvents() {
        strong.sharedEvents = strong.wantedEvents
        guard !strong.sharedEvents.isEmpty else { return }
        var out = CompactWriter()
        out.writeVarint(UInt64(strong.sharedEvents.rawValue))
        recordMutation(.removeMember(Keyspace.eventsKey, ByteString(out.bytes)))
    }

    mutating func recordKeyspaceEventForReplicas(
        _ kind: KeyspaceNotificationFlags, _ name: String, _ key: ByteString
    ) {
        var out = CompactWriter()
        out.writeVarint(UInt64(kind.rawValue))
        out.writeString(ByteString(name))
        out.writeString(databaseQualifiedKey(key))
        recordMutation(.addMember(Keyspace.eventsKey, ByteString(out.bytes)))
    }

    /// Applies a mutation in which the Raft leader sends a keyspace notification, or lists the classes of notifications that it
    /// sends. Other mutations are ignored.
    mutating func applyReplicatedKeyspaceEvent(_ mutation: Mutation) {
        guard !settings.events.isEmpty else { return }
        switch mutation {
        case .removeMember(Keyspace.eventsKey, let value):
            var reader = CompactReader(value.bytes)
            strong.toldEvents = KeyspaceNotificationFlags(
                rawValue: UInt16(truncatingIfNeeded: (try? reader.readVarint()) ?? 0))
        case .addMember(Keyspace.eventsKey, let value):
            var reader = CompactReader(value.bytes)
            guard let kind = try? reader.readVarint(), UInt64(settings.events.rawValue) & kind != 0,
                let name = try? reader.readString(), let stored = try? reader.readString(),
                let (database, key) = Keyspace.decodeMutationKey(stored),
                events.count < Limits.stateEventsMaximum
            else { return }
            events.append(KeyspaceNotification(name: name.text, database: database, key: key))
        default: break
        }
    }
}
