// A host of a MeetingWorld: its node's two state machines, and the workloads that use it.

import Identity
import NodeLogic
import Overlay
import Primitives
import SidecarProtocol
import Workloads

package struct MeetingNode {
    struct Workload {
        let name: WorkloadName
        var credential: Credential
        let client: TopicTable.ClientConnectionID
        let isOffered: Bool
        var sequence: UInt64 = 0

        var instance: InstanceID { credential.certificate.contents.instance! }
    }

    /// A subscribed sidecar's knowledge of an instance.
    struct Told {
        let topic: TopicID
        let until: MonotonicTime
    }

    package let name: String
    package let isGuest: Bool
    /// The index of the host's domain.
    package let domain: Int
    let configuration: NodeConfiguration
    /// The host's current address.
    var address: IPAddress
    /// Further endpoints that the host announces, whether or not it has them.
    var claimedEndpoints: [Endpoint] = []
    /// The host's side of a partition.
    var side = 0
    /// Counts the runs of its node; nothing that was meant for an earlier one counts.
    var run = 0
    package internal(set) var isAlive = false
    var deadline: MonotonicTime?
    package internal(set) var table = TopicTable(ownUserID: 0)
    var neighbourhood = NodeConnectionPlanner()
    var credential: Credential!
    var sequence: UInt64 = 0
    var topics = TopicBloomFilter()
    /// The hosts that this one reports as missing, encoded.
    var missed: [UInt8] = []
    /// The host's announcement for LAN discovery.
    var lanAnnouncement: LANAnnouncement?
    /// Maps each connection's local number to its index in the world's connections.
    var links: [TopicTable.NeighbourConnectionID: Int] = [:]
    package internal(set) var guestLinks: Set<TopicTable.NeighbourConnectionID> = []
    /// The open connections with other pools, as indices into the world's connections.
    var foreignLinks: [PoolConnectionID: Int] = [:]
    /// The dials to other pools that the table hasn't abandoned.
    var foreignDials: Set<PoolConnectionID> = []
    /// The services of linked pools that the listening sidecar subscribes to, and the instances that it has been told of.
    var calls: [PoolLinkID: Set<WorkloadName>] = [:]
    var toldOfForeign: Set<InstanceID> = []
    /// The number of effects about linked pools, including the messages about them to neighbours and sidecars.
    package var poolEffectCount: Int { otherPoolEffects + sent["pool", default: 0] }
    var otherPoolEffects: Int = 0
    var workloads: [Workload] = []
    var listensTo: Set<WorkloadName> = []
    var told: [InstanceID: Told] = [:]
    var malice = MeetingMalice()
    /// Includes headers, acknowledgements, and the keepalives of idle connections.
    package internal(set) var sentBytes = 0
    package internal(set) var receivedBytes = 0
    private var lastOutput: [TopicTable.NeighbourConnectionID: MonotonicTime] = [:]
    /// Messages, by their sort.
    package internal(set) var sent: [String: Int] = [:]
    /// Neighbours that it has replaced for their faults.
    package internal(set) var replacements = 0
    // The contents of the host's disk.
    var savedHosts: [UInt8]?
    var savedMemories: [UInt8] = []
    var savedPolicies: [[UInt8]] = []
    package internal(set) var savedPools: [PoolLinkID: [UInt8]] = [:]

    /// A record's length and seal, and a packet's headers by Ethernet, IPv4 and TCP.
    static let packetBytes = 2 + 16 + acknowledgementBytes
    static let acknowledgementBytes = 66

    /// The sidecar that listens.
    static let listener = TopicTable.ClientConnectionID(number: 1)

    // The next two methods are mutating, because the compiler would otherwise copy the whole table out of the world's array.

    /// Updates `deadline`, and returns it if it has changed.
    mutating func takeNewDeadline() -> MonotonicTime? {
        let next: MonotonicTime? = isAlive ? .earlier(table.nextDeadline, neighbourhood.nextDeadline) : nil
        defer { deadline = next }
        return next == deadline ? nil : next
    }

    mutating func knownHosts(at now: Now) -> [KnownHost] { table.knownHostsWithPresence(at: now) }

    /// Accounts for the keepalives due since this connection's last message, and for acknowledging as many of the peer's.
    mutating func showLife(on link: TopicTable.NeighbourConnectionID, until now: MonotonicTime) {
        let interval = isGuest || guestLinks.contains(link) ? Limits.guestPingInterval : Limits.pingDuration
        let silence = now - (lastOutput.updateValue(now, forKey: link) ?? now)
        let signs = Int(silence.nanoseconds / interval.nanoseconds)
        sentBytes += signs * (MeetingNode.packetBytes + MeetingNode.acknowledgementBytes)
        receivedBytes += signs * (MeetingNode.packetBytes + MeetingNode.acknowledgementBytes)
    }

    package var endpoint: Endpoint { Endpoint(address, 7400) }
    var endpoints: [Endpoint] { [endpoint] + claimedEndpoints }
    package var issuerKeyID: [UInt8] { credential.certificate.issuerKeyID }
    package var foreignLinkCount: Int { foreignLinks.count }
    package var linkCount: Int { links.count }

    init(_ name: String, in domain: Int, at address: IPAddress, seeds: [String], isGuest: Bool) {
        self.domain = domain
        self.isGuest = isGuest
        self.name = name
        self.address = address
        configuration =
            isGuest
            ? NodeConfiguration(seeds: seeds)
            : NodeConfiguration(
                listen: ["0.0.0.0:7400"], seeds: seeds, discover: ["hosts", "lan"])
    }
}

extension NodeMessage {
    /// The message's kind, for the counters.
    fileprivate static func gossipSort(_ message: GossipControlMessage) -> String {
        switch message {
        case .have: "have"
        case .want: "want"
        case .lack: "lack"
        case .slower: "slower"
        case .later: "later"
        case .sums: "sums"
        case .holds: "holds"
        }
    }

    var sort: String {
        switch self {
        case .announcement: "announcement"
        case .certificate: "certificate"
        case .tombstone: "tombstone"
        case .policy: "policy"
        case .pool: "pool"
        case .overlay(let message): NodeMessage.gossipSort(message)
        default: "other"
        }
    }
}
