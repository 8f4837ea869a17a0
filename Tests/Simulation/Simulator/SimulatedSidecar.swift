import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Workloads

/// A simulated sidecar: the core, and what its shell would hold. A class, since every access to a part of so large a value
/// would otherwise copy all of it, which was most of the simulator's time.
package final class SimulatedSidecar {
    package let index: Int
    package var core: SidecarCore
    package let instance: InstanceID
    package let lifetime: MonotonicTime.Duration
    package let host: String
    package var credential: Credential?
    /// Earlier credentials, until their leaf expires.
    package var replaced: [Credential] = []
    /// Lines of its log, warnings and errors.
    package var warnings: [String] = []
    /// The number of log lines, at all levels.
    package var lineCount = 0
    package var isDead = false
    package var listeners: Set<Endpoint> = []
    /// The continuations of dials that found no listener.
    var heldDials: [HeldConnectionAttemptID: (World) -> Void] = [:]
    package var answers: [DNSQueryID: NameServiceAnswer] = [:]
    package var records: [FlowRecord] = []
    package var flows: [FlowHandle: SimulatedFlow] = [:]
    /// The addresses that the program has dialled.
    var destinations: [FlowHandle: IPAddress] = [:]
    package var bytesReceived = 0
    /// Whether the sidecar's state has started, and can be told of other replicas.
    package internal(set) var hasState = false
    /// The time that the state takes to start.
    var stateDelay = MonotonicTime.Duration.seconds(0)
    /// Replicas of its state that it can speak to, and what they said.
    package var replicas: Set<InstanceID> = []
    package var stateMessages: [(from: InstanceID, message: [UInt8])] = []
    /// Ports of the workload that refuse connections.
    package var closedPorts: Set<ServicePort> = []
    /// Ports that the workload has yet to open.
    package var startingPorts: Set<ServicePort> = []

    var links: [LinkID: LinkEnd] = [:]
    /// Events that arrived on a link before this end knew it as established.
    var early: [LinkID: [(World) -> Void]] = [:]
    var lastArrival: [LinkID: MonotonicTime] = [:]
    var lastQuery: UInt64 = 0
    var lastFlow: UInt64 = 0
    var lastStream: UInt32 = 0

    init(
        index: Int, core: SidecarCore, instance: InstanceID, lifetime: MonotonicTime.Duration, host: String
    ) {
        self.index = index
        self.core = core
        self.instance = instance
        self.lifetime = lifetime
        self.host = host
    }

    func answers(to staticKey: X25519PublicKey, at now: WallTime) -> Bool {
        credential?.staticKey.publicKey == staticKey
            || replaced.contains { $0.staticKey.publicKey == staticKey && now < $0.certificate.notAfter }
    }

    /// Hosts through which it has sessions.
    package var relaysInUse: Set<Endpoint> { Set(links.values.filter(\.isEstablished).compactMap(\.relay)) }

    package func isUp(_ port: ServicePort) -> Bool {
        port.isChannelPort
            || core.configuration.serves.contains(port) && !closedPorts.contains(port)
                && !startingPorts.contains(port)
    }
}

/// The far end of a link.
struct LinkEnd {
    var sidecar: Int
    var link: LinkID
    var hash: [UInt8]
    var isInitiator: Bool
    var isEstablished = false
    /// The host through which it goes, where the two don't reach each other.
    var relay: Endpoint?
    /// Whether everything sent on the link is lost.
    var isDead = false
}

package struct SimulatedFlow {
    package var link: LinkID
    package var stream: StreamID
    package var permit: FlowPermit?
    package var port: ServicePort
    package var isCaller: Bool
    /// The flow is requested but not yet accepted, and carries no bytes.
    package var isOffered = false
    package var bytesReceived = 0
}
