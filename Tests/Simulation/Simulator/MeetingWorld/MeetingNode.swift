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
        let credential: Credential
        let client: TopicTable.Client
        var sequence: UInt64 = 0

        var instance: InstanceID { credential.certificate.contents.instance! }
    }

    /// What a sidecar that listens was told of an instance.
    struct Told {
        let topic: TopicID
        let until: MonotonicTime
    }

    package let name: String
    let configuration: NodeConfiguration
    /// Which the host has now.
    var address: IPAddress
    /// On which side of a cut it is.
    var side = 0
    /// Counts the runs of its node; nothing that was meant for an earlier one counts.
    var run = 0
    var isAlive = false
    var table = TopicTable(ownUserID: 0)
    var neighbourhood = Neighbourhood()
    var credential: Credential!
    var sequence: UInt64 = 0
    var topics = HostTopics()
    /// Hosts that it misses, as it says them.
    var missed: [UInt8] = []
    /// What it says on the local network.
    var lanAnnouncement: LANAnnouncement?
    /// By the connection's number here, its place among the world's.
    var links: [TopicTable.Neighbour: Int] = [:]
    var workloads: [Workload] = []
    var listensTo: Set<WorkloadName> = []
    var told: [InstanceID: Told] = [:]
    var malice = MeetingMalice()
    /// With headers, acknowledgements, and the signs of life that are due where nothing else is said.
    package internal(set) var sentBytes = 0
    private var lastOutput: [TopicTable.Neighbour: MonotonicTime] = [:]
    /// Messages, by their sort.
    package internal(set) var sent: [String: Int] = [:]
    /// Neighbours that it has replaced for their faults.
    package internal(set) var replacements = 0
    // What is on its disk.
    var savedHosts: [UInt8]?
    var savedMemories: [UInt8] = []

    /// A record's length and seal, and a packet's headers by Ethernet, IPv4 and TCP.
    static let packetBytes = 2 + 16 + acknowledgementBytes
    static let acknowledgementBytes = 66

    /// The sidecar that listens.
    static let listener = TopicTable.Client(number: 1)

    /// Says what has been due on this connection since the last word there, and acknowledges as much of the other end's.
    mutating func showLife(on link: TopicTable.Neighbour, until now: MonotonicTime) {
        let silence = now - (lastOutput.updateValue(now, forKey: link) ?? now)
        let signs = Int(silence.nanoseconds / Limits.pingDuration.nanoseconds)
        sentBytes += signs * (MeetingNode.packetBytes + MeetingNode.acknowledgementBytes)
    }

    var endpoint: Endpoint { Endpoint(address, 7400) }
    package var linkCount: Int { links.count }

    init(_ name: String, at address: IPAddress, seeds: [String]) {
        self.name = name
        self.address = address
        configuration = NodeConfiguration(
            listen: ["0.0.0.0:7400"], seeds: seeds, discover: ["hosts", "lan"])
    }
}

extension NodeMessage {
    /// For who counts them.
    fileprivate static func gossipSort(_ message: OverlayMessage) -> String {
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
        case .overlay(let message): NodeMessage.gossipSort(message)
        default: "other"
        }
    }
}
