// A sidecar's connection to its host's mesh-node.

import Identity
import NIOCore
import Primitives
import SidecarProtocol
import Workloads

/// Maintains the connection to the node, and attaches to each announcement the certificate chain that it refers to. Must be used
/// on a single event loop.
///
/// No state survives a reconnect, so the owner must register and subscribe again after each `connected` event. Messages sent
/// while disconnected are dropped.
package final class NodeClient {
    package enum Event: Sendable {
        case connected
        /// The message with which a workload instance advertises itself, plus the instance's certificate and its issuer's.
        /// Neither the message nor the certificates have been verified.
        case announcement([UInt8], certificates: [[UInt8]])
        case tombstone([UInt8])
        /// A message about the domain's signed policy.
        case policy(PolicyMessage)
        case pool(PoolMessage)
        /// The endpoints through which other hosts reach this sidecar: those of this host's mesh-node, and those of the `relays`
        /// that forward for it. `zone` names the group of nearby hosts that this host belongs to.
        case reachable([Endpoint], relays: [Endpoint], zone: Zone?)
        /// The relays to use for hosts that this host can't reach directly, and whether this host accepts inbound connections.
        case detours([Endpoint], isOpen: Bool)
        /// A peer asks this sidecar to connect back to it; see `SidecarCore.Input.callRequested`.
        case callRequested([UInt8], issuerKeyID: [UInt8], endpoints: [Endpoint])
        /// An inbound connection for this sidecar is waiting at a relay host. The sidecar can pick the connection up at the given
        /// endpoints.
        case callWaits(CallbackID, at: [Endpoint])
        /// The current sequence number of the host's trust bundle.
        case trust(sequence: UInt64)
        /// The node runs in a guest container, and the named host has accepted it.
        case guestConnected(host: String)
        case guestDisconnected
        /// The node rejected a message, or sent a malformed one. The text gives the reason.
        case refused(String)
        case disconnected(String)
    }

    private let instanceDirectory: String
    private let launcherProcessID: Int32
    private let report: (Event) -> Void
    private var socket: ReconnectingFrameSocket!
    /// The certificate chains received on this connection, keyed by the hash of the leaf certificate.
    private var chains: [[UInt8]: [[UInt8]]] = [:]
    private var waiting: [(certificateHash: [UInt8], bytes: [UInt8])] = []
    private var hasRegistered = false

    /// Creates a client for the node's Unix socket.
    ///
    /// - Parameters:
    ///   - path: the socket's path, `MeshPaths.topicsSocket`.
    ///   - instanceDirectory: the directory that the node removes once the sidecar and the launcher have both died.
    ///   - launcherProcessID: the launcher's PID in the node's PID namespace, or 0 if there is none.
    ///   - report: the event handler, which is called on the event loop.
    package init(
        path: String, instanceDirectory: String, launcherProcessID: Int32, eventLoop: any EventLoop,
        report: @escaping (Event) -> Void
    ) {
        self.instanceDirectory = instanceDirectory
        self.launcherProcessID = launcherProcessID
        self.report = report
        socket = ReconnectingFrameSocket(path: path, eventLoop: eventLoop) { [unowned self] in handle($0) }
    }

    package func start() { socket.start() }

    /// Closes the connection. No further events are reported.
    package func close() { socket.close() }

    // MARK: Messages to the node

    /// Gives mesh-node the messages that advertise this sidecar's instance, or renews that registration.
    ///
    /// - Parameter certificates: the leaf certificate, followed by its issuer's.
    package func register(announcements: [[UInt8]], certificates: [[UInt8]], tombstone: [UInt8]) {
        guard certificates.count == 2 else { preconditionFailure("a chain is a leaf and its issuer") }
        let registration = NodeRegistration(
            announcements: announcements, leaf: certificates[0], issuer: certificates[1],
            tombstone: tombstone, instanceDirectory: instanceDirectory, launcherProcessID: launcherProcessID)
        if send(hasRegistered ? .renew(registration) : .register(registration)) { hasRegistered = true }
    }

    package func withdrawAnnouncements(tombstone: [UInt8]) { send(.withdraw(tombstone: tombstone)) }

    package func subscribe(_ topic: TopicID) { send(.subscribe(topic)) }

    package func unsubscribe(_ topic: TopicID) { send(.unsubscribe(topic)) }

    package func sendPolicyMessage(_ message: PolicyMessage) { send(.policy(message)) }

    package func sendPoolMessage(_ message: PoolMessage) { send(.pool(message)) }

    package func askPeerToConnectBack(_ route: ForwardedCallbackRequest) { send(.call(route)) }

    @discardableResult
    private func send(_ message: ClientMessage) -> Bool { socket.send(message.encoded()) }

    // MARK: Messages from the node

    private func handle(_ event: ReconnectingFrameSocket.Event) {
        switch event {
        case .connected:
            chains.removeAll()
            waiting.removeAll()
            hasRegistered = false
            report(.connected)
        case .disconnected(let reason): report(.disconnected(reason))
        case .frame(let body):
            do { handle(try NodeMessage(canonical: body)) } catch {
                report(.refused("malformed message from the node: \(error)"))
            }
        }
    }

    private func handle(_ message: NodeMessage) {
        switch message {
        case .announcement(let bytes, _): handleAnnouncement(bytes)
        case .certificate(let leaf, let issuer): handleCertificates(leaf: leaf, issuer: issuer)
        case .tombstone(let bytes): report(.tombstone(bytes))
        case .refused(let reason): report(.refused(reason))
        case .policy(let message): report(.policy(message))
        case .pool(let message): report(.pool(message))
        case .reachable(let endpoints, let relays, let zone):
            report(.reachable(endpoints, relays: relays, zone: zone))
        case .reach(.requested(let sealed, let issuer, let places)):
            report(.callRequested(sealed, issuerKeyID: issuer, endpoints: places))
        case .reach(.fetch(let number, let places)): report(.callWaits(number, at: places))
        case .reach(.detours(let places, let isOpen)): report(.detours(places, isOpen: isOpen))
        case .trust(let sequence): report(.trust(sequence: sequence))
        case .guest(.connected(let host)): report(.guestConnected(host: host))
        case .guest(.disconnected): report(.guestDisconnected)
        case .clock, .guest, .manager, .status, .hosts, .probe, .probed, .renewal, .renewed, .reach, .overlay,
            .unknown:
            break
        }
    }

    private func handleAnnouncement(_ bytes: [UInt8]) {
        guard let announcement = try? Announcement(canonical: bytes) else {
            return report(.refused("the node sent a malformed announcement"))
        }
        let hash = announcement.certificateHash
        if let chain = chains[hash] { return report(.announcement(bytes, certificates: chain)) }
        // The certificate chain must have been evicted from the cache, because mesh-node sends each chain before the first
        // announcement that uses it. Queue the announcement, and request the chain again.
        guard waiting.count < Limits.nodeWaitingAnnouncementsMaximum else { return }
        waiting.append((hash, bytes))
        send(.certificateRequest(hash: hash))
    }

    private func handleCertificates(leaf: [UInt8], issuer: [UInt8]) {
        let hash = SHA256.hash(leaf)
        if chains.count >= Limits.clientCertificatesMaximum { chains.removeAll() }
        chains[hash] = [leaf, issuer]
        let ready = waiting.filter { $0.certificateHash == hash }
        waiting.removeAll { $0.certificateHash == hash }
        for item in ready { report(.announcement(item.bytes, certificates: [leaf, issuer])) }
    }
}
