// A Raft group's statistics for the INFO and WAIT commands, and the replica's client-facing methods, which wrap the `StateServer`.

import Primitives

/// A Raft group's statistics. They are copied before a request runs, because a command runs inside the server and can't access
/// the replica.
final class RaftGroupStatistics {
    var leader: RaftNodeID?
    var own = RaftNodeID(0)
    var group: UInt64 = 0
    var term: UInt64 = 0
    var members = RaftMembership()
    var connected: [RaftNodeID] = []
    var (last, commit, position): (UInt64, UInt64, UInt64) = (0, 0, 0)
    var log: StateLogStatus?
    var refused = 0
    /// The peers with a different consistency mode that have already been reported.
    var mismatchedPeers: Set<InstanceID> = []
    /// Whether a client has requested a snapshot during this turn, for example with BGSAVE.
    var wantsSnapshot = false
    var lastSnapshot: WallTime?

    func makeStateServerHooks(publishingTo published: PublishedMessageQueue) -> StateServerCallbacks {
        var hooks = StateServerCallbacks()
        hooks.sections = [
            (name: "raft", heading: "Raft", fields: { self.groupFields }),
            (name: "storage", heading: "Storage", fields: { self.log?.infoFields(fsync: "always") ?? [] }),
        ]
        // An acknowledged write is normally on the disks of a majority of voters, so WAIT reports the size of a majority minus one.
        hooks.acknowledgedReplicas = { self.members.voters.count / 2 }
        hooks.beginSnapshot = { self.wantsSnapshot = true }
        hooks.lastSnapshot = { self.lastSnapshot }
        hooks.published = { published.messages.append(($0, $1)) }
        return hooks
    }

    private var groupFields: [(String, String)] {
        let names = { (nodes: [RaftNodeID]) in nodes.map(\.text).joined(separator: ",") }
        return [
            ("raft_replica", own.text), ("raft_group", String(group, radix: 16)),
            ("raft_role", leader == own ? "leader" : members.isVoter(own) ? "follower" : "learner"),
            ("raft_witness", members.witness?.text ?? ""),
            ("raft_leader", leader?.text ?? ""), ("raft_term", String(term)),
            ("raft_voters", names(members.voters)), ("raft_learners", names(members.learners)),
            ("raft_connected", names(connected)), ("raft_entries", String(last)),
            ("raft_committed", String(commit)), ("raft_applied", String(position)),
            ("raft_refused", String(refused)),
        ]
    }
}

extension RaftNodeID {
    /// The ID as sixteen hexadecimal digits, as INFO shows it.
    package var text: String {
        let digits = String(number, radix: 16)
        return String(repeating: "0", count: 16 - digits.count) + digits
    }
}

extension StrongReplica {
    private mutating func refreshStatistics() {
        guard areFactsOld, let core else { return }
        areFactsOld = false
        facts.own = core.id
        facts.group = core.hardState.group
        facts.term = core.hardState.currentTerm
        facts.members = core.members
        facts.connected = peers.compactMap(\.node).sorted()
        (facts.last, facts.commit, facts.position) = (core.lastPosition.index, core.commitIndex, appliedIndex)
        facts.log = storage.status
    }

    // MARK: Clients

    /// Registers a new client connection. Returns nil if the connection limit is reached.
    package mutating func acceptClient(remoteAddress address: String, localAddress local: String, at now: Now)
        -> ClientID?
    {
        server.openConnection(address: address, localAddress: local, now: clock.leaderAlignedTime(at: now))
    }

    package mutating func receive(_ bytes: UnsafeRawBufferPointer, from client: ClientID, at now: Now) {
        refreshStatistics()
        server.receive(bytes, from: client, now: clock.leaderAlignedTime(at: now))
    }

    package mutating func handleClientClosed(_ client: ClientID, at now: Now) {
        server.handleConnectionClosed(client, now: clock.leaderAlignedTime(at: now))
    }

    /// Records that the client has stopped reading its replies, or has resumed.
    package mutating func setClientPaused(_ client: ClientID, _ isPaused: Bool) {
        server.setOutputPaused(client, isPaused)
    }

    package mutating func wantsInput(from client: ClientID) -> Bool { server.wantsInput(client) }

    /// Passes the replies that may be sent now to `visit`.
    package mutating func takeOutput(
        _ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void
    ) { server.takeOutput(visit) }

    /// Always false, because Raft itself batches the requests that arrive during a disk sync. The I/O layer therefore needn't
    /// delay reading from clients.
    package var repliesAwaitDiskSync: Bool { mutating get { false } }
    package var needsDiskOutcomesNow: Bool { mutating get { true } }

    /// Sets the engine that runs the scripts of EVAL and related commands.
    package mutating func setScriptEngine(_ engine: any ScriptEngine) {
        hooks.scriptEngine = engine
        server.setHooks(hooks)
    }

    /// A description of the replica's internal state, for the simulator's reports.
    package var status: String {
        guard let core else { return "reads its log" }
        return
            "\(phase), term \(core.hardState.currentTerm), leader \(core.leader?.text ?? "none"), entries \(core.lastPosition.index), "
            + "committed \(core.commitIndex), applied \(appliedIndex), voters \(core.members.voters.count), peers "
            + "\(peers.count { $0.node != nil }) of \(peers.count), asked \(asked.count), reading \(reading.count), waiting "
            + "\(waiting.count), astray \(hasDiverged), save \(isSaveWanted), image \(isSnapshotWanted)"
    }

    /// A short description of the replica, for log messages.
    package var summary: String {
        "replica \(StrongReplica.nodeID(named: settings.name).text), entry \(appliedIndex)"
    }
}
