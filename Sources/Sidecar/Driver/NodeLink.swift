import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// The driver's state while its node is unreachable.
private struct NodeSearch {
    var absence = NodeAbsence()
    var request: Scheduled<Void>?
}

/// The connection to this host's node. While the node is unreachable, the launcher is asked to start one.
final class NodeLink {
    private let driver: Driver
    private(set) var isNodeConnected = false
    private var search = NodeSearch()
    private(set) lazy var topics = NodeClient(
        path: driver.paths.topicsSocket, instanceDirectory: driver.instanceDirectory,
        launcherProcessID: LauncherLink.launcherProcessID, eventLoop: driver.loop
    ) { [unowned self] in handleNodeEvent($0) }

    init(_ driver: Driver) { self.driver = driver }

    private func handleNodeEvent(_ event: NodeClient.Event) {
        switch event {
        case .connected:
            foundNode()
            driver.feed(.nodeConnected)
        case .announcement(let bytes, let certificates):
            driver.feed(.announcement(bytes, certificates: certificates))
        case .tombstone(let bytes): driver.feed(.tombstone(bytes))
        case .policy(let message): driver.feed(.nodePolicy(message))
        case .reachable(let endpoints, let relays, let zone):
            driver.sessions.setReachable(at: endpoints, relays: relays, zone: zone)
        case .detours(let places, let isOpen): driver.feed(.detours(places, isOpen: isOpen))
        case .callRequested(let sealed, let issuer, let places):
            driver.feed(.callRequested(sealed, issuerKeyID: issuer, endpoints: places))
        case .callWaits(let number, let places): driver.sessions.connect(to: places, number, .relayed)
        case .trust(let sequence):
            if sequence > driver.identity.credentials?.current.bundle.sequence ?? .max {
                driver.identity.requestCredential()
            }
        case .refused(let why): driver.logger.warning("mesh-node: \(why)")
        case .disconnected(let why):
            driver.sessions.handleNodeLoss()
            missesNode()
            driver.logger.info("no mesh-node, trying again: \(why)")
        }
    }

    private func foundNode() {
        isNodeConnected = true
        search.request?.cancel()
        search = NodeSearch()
    }

    /// Called when the connection is lost or can't be made, and repeatedly until there is a node.
    private func missesNode() {
        isNodeConnected = false
        guard search.request == nil, driver.stage != .stopping else { return }
        let pause = search.absence.pause(
            isLaunching: driver.stage == .starting, chance: .random(in: 0...UInt64.max))
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        search.request = driver.loop.scheduleTask(in: .nanoseconds(Int64(pause.nanoseconds))) {
            bound.value.requestNode()
        }
    }

    private func requestNode() {
        search.request = nil
        guard !isNodeConnected, driver.stage != .stopping else { return }
        driver.launcher.tellLauncher(.needsNode)
        missesNode()
    }
}
