// A group's figures for INFO and WAIT, and the replica's client interface: thin wrappers around the server.

import Primitives

/// As of the last turn before the request, since a command runs inside the server.
final class GroupFacts {
    var leader: RaftNodeID?
    var own = RaftNodeID(0)
    var group: UInt64 = 0
    var term: UInt64 = 0
    var members = RaftMembership()
    var connected: [RaftNodeID] = []
    var (last, commit, position): (UInt64, UInt64, UInt64) = (0, 0, 0)
    var log: StateLogStatus?
    var refused = 0
    /// Replicas with another consistency, which have already been reported.
    var mismatchedPeers: Set<InstanceID> = []
    /// BGSAVE, during this turn.
    var wantsSnapshot = false
    var lastSnapshot: WallTime?

    func hooks(_ published: PublishedMessages) -> StateHooks {
        var hooks = StateHooks()
        hooks.sections = [
            (name: "raft", heading: "Raft", fields: { self.groupFields }),
            (name: "storage", heading: "Storage", fields: { self.log?.fields(fsync: "always") ?? [] }),
        ]
        // An answered write is on the disks of a majority of the voters.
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
    /// Sixteen digits, as INFO has it.
    package var text: String {
        let digits = String(number, radix: 16)
        return String(repeating: "0", count: 16 - digits.count) + digits
    }
}

extension StrongReplica {
    private mutating func noteFacts() {
        guard areFactsOld, let core else { return }
        areFactsOld = false
        facts.own = core.id
        facts.group = core.hardState.group
        facts.term = core.hardState.currentTerm
        facts.members = core.members
        facts.connected = peers.compactMap(\.node).sorted()
        (facts.last, facts.commit, facts.position) = (core.last.index, core.commitIndex, position)
        facts.log = storage.status
    }

    // MARK: Clients

    /// A connection. Returns nil at the limit of connections.
    package mutating func accepted(from address: String, to local: String, at now: Now) -> ClientID? {
        server.open(address: address, localAddress: local, now: clock.now(now))
    }

    package mutating func received(_ bytes: UnsafeRawBufferPointer, from client: ClientID, at now: Now) {
        noteFacts()
        server.receive(bytes, from: client, now: clock.now(now))
    }

    package mutating func closed(_ client: ClientID, at now: Now) {
        server.close(client, now: clock.now(now))
    }

    /// The client doesn't take its answers, or takes them again.
    package mutating func paused(_ client: ClientID, _ isPaused: Bool) { server.setPaused(client, isPaused) }

    package mutating func wantsInput(from client: ClientID) -> Bool { server.wantsInput(client) }

    /// Visits the answers that may leave.
    package mutating func takeOutput(
        _ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void
    ) { server.takeOutput(visit) }

    /// Requests that arrive during a sync share the next round.
    package var answersAwaitDisk: Bool { mutating get { false } }
    package var wantsOutcomes: Bool { mutating get { true } }

    /// Runs the scripts of EVAL and its relatives.
    package mutating func use(_ engine: any ScriptEngine) {
        hooks.scriptEngine = engine
        server.setHooks(hooks)
    }

    /// For the simulator's reports.
    package var status: String {
        guard let core else { return "reads its log" }
        return
            "\(phase), term \(core.hardState.currentTerm), leader \(core.leader?.text ?? "none"), entries \(core.last.index), "
            + "committed \(core.commitIndex), applied \(position), voters \(core.members.voters.count), peers "
            + "\(peers.count { $0.node != nil }) of \(peers.count), asked \(asked.count), reading \(reading.count), waiting "
            + "\(waiting.count), astray \(hasDiverged), save \(isSaveWanted), image \(isSnapshotWanted)"
    }

    /// For a log line.
    package var summary: String {
        "replica \(StrongReplica.node(named: settings.name).text), entry \(position)"
    }
}
