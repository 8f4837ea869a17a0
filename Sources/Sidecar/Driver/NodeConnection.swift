import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// The backoff state while the node is unreachable.
private struct NodeRestartBackoff {
    var absence = NodeStartBackoff()
    var request: Scheduled<Void>?
}

/// The connection to this host's node. While the node is unreachable, the launcher is asked to start one.
final class NodeConnection {
    private let driver: SidecarDriver
    private(set) var isConnected = false
    /// If this is a guest (a container that joined the domain), the host that most recently accepted it.
    private var guestHost: String?
    /// In a container that joined the domain without being a host: when the connection to a host was lost. Nil while connected.
    private var hostLostAt: MonotonicTime?
    private var retry = NodeRestartBackoff()
    private(set) lazy var client = NodeClient(
        path: driver.paths.topicsSocket, instanceDirectory: driver.instanceDirectory,
        launcherProcessID: LauncherConnection.processID, eventLoop: driver.loop
    ) { [unowned self] in handle($0) }

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Whether this container, which joined the domain without being a host, is connected to a host or was within the last five
    /// seconds. The five seconds cover a switch to another host, during which calls still work.
    var hasGuestHost: Bool {
        guestHost != nil && hostLostAt.map { MonotonicTime.current() - $0 < .seconds(5) } != false
    }

    private func handle(_ event: NodeClient.Event) {
        switch event {
        case .connected:
            handleConnect()
            driver.submitToCore(.nodeConnected)
        case .announcement(let bytes, let certificates):
            driver.submitToCore(.announcement(bytes, certificates: certificates))
        case .tombstone(let bytes): driver.submitToCore(.tombstone(bytes))
        case .policy(let message): driver.submitToCore(.nodePolicy(message))
        case .pool(let message): driver.submitToCore(.nodePool(message))
        case .reachable(let endpoints, let relays, let zone):
            driver.sessions.updateReachability(endpoints: endpoints, relays: relays, zone: zone)
        case .detours(let endpoints, let isOpen): driver.submitToCore(.detours(endpoints, isOpen: isOpen))
        case .callRequested(let sealed, let issuer, let endpoints):
            driver.submitToCore(.callRequested(sealed, issuerKeyID: issuer, endpoints: endpoints))
        case .callWaits(let number, let endpoints):
            driver.sessions.openReverseConnection(to: endpoints, callbackID: number, path: .relayed)
        case .trust(let sequence):
            if sequence > driver.identity.credentials?.current.bundle.sequence ?? .max {
                driver.identity.requestCredential()
            }
        case .guestConnected(let host):
            if host != guestHost { driver.logger.info("connected to the domain through host \(host)") }
            (guestHost, hostLostAt) = (host, nil)
            driver.submitToCore(.nodeConnected)
        case .guestDisconnected: hostLostAt = hostLostAt ?? .current()
        case .refused(let why): driver.logger.warning("mesh-node: \(why)")
        case .disconnected(let why):
            hostLostAt = hostLostAt ?? .current()
            driver.sessions.handleNodeLoss()
            handleDisconnect()
            driver.logger.info("mesh-node is unreachable, retrying: \(why)")
        }
    }

    private func handleConnect() {
        isConnected = true
        retry.request?.cancel()
        retry = NodeRestartBackoff()
    }

    /// Marks the node as disconnected, and schedules a request for the launcher to start one. The request repeats with backoff
    /// until the node is reachable.
    private func handleDisconnect() {
        isConnected = false
        guard retry.request == nil, driver.stage != .stopping else { return }
        let pause = retry.absence.nextDelay(
            isLaunching: driver.stage == .starting, randomValue: .random(in: 0...UInt64.max))
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        retry.request = driver.loop.scheduleTask(in: .nanoseconds(Int64(pause.nanoseconds))) {
            bound.value.requestNodeStart()
        }
    }

    private func requestNodeStart() {
        retry.request = nil
        guard !isConnected, driver.stage != .stopping else { return }
        driver.launcher.send(.needsNode)
        handleDisconnect()
    }
}
