import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SystemIO
import Transport
import Workloads

/// Intercepts the workload's outgoing connections by listening on its peers' virtual IPs. If a connection attempt finds no
/// listener, the attempt is delayed while the target workload is asked whether it serves that port.
final class OutboundConnectInterceptor {
    private let driver: SidecarDriver
    private(set) lazy var meshListeners = RetainedListenerSockets(sockets: driver.sockets, loop: driver.loop)
    {
        [unowned self] in
        driver.launcher.send($0, $1)
    }
    private lazy var listeners = OutboundTCPListeners(events: driver.socketEvents, sockets: meshListeners) {
        [unowned self] in
        driver.router.acceptOutboundConnection($0, local: $1, remote: $2)
    }
    /// The closures that resume delayed connection attempts. Each closure runs after the target workload has been asked whether
    /// it serves the requested port.
    private var heldDials: [HeldConnectionAttemptID: () -> Void] = [:]
    private var lastHeldDial: UInt64 = 0
    /// Whether the kernel queues the workload's connection attempts, instead of refusing them, if the sidecar has no listener at
    /// their destination.
    private var kernelHoldsDials = false

    init(_ driver: SidecarDriver) { self.driver = driver }

    func listenOnVirtualIP(_ address: IPAddress, port: ServicePort) {
        // A gateway sidecar runs without a program, so there is no program's network in which to listen.
        guard let network = driver.network else { return }
        if Endpoint(address, port.port) == driver.range.stateEndpoint {
            driver.replica.start()
            return driver.replica.listenForClients()
        }
        if network.datapath == .slirp { return driver.tap.addListener(address, port) }
        do {
            switch port.protocol {
            case .tcp: try listeners.listen(Endpoint(address, port.port))
            case .udp: try driver.datagrams.openListener(at: Endpoint(address, port.port))
            }
        } catch {
            driver.logger.error(
                """
                cannot listen on a peer's virtual IP: \(error); \
                the program cannot reach that peer on port \(port.port)
                """)
        }
    }

    func stopListening(onVirtualIP address: IPAddress, port: ServicePort) {
        guard !driver.isGateway else { return }
        if driver.network?.datapath == .slirp { return driver.tap.removeListener(address, port) }
        switch port.protocol {
        case .tcp: listeners.stopListening(Endpoint(address, port.port))
        case .udp: driver.datagrams.closeListenerWhenUnused(at: Endpoint(address, port.port))
        }
    }

    func noteKernelQueuesConnectAttempts() { kernelHoldsDials = true }

    /// Stops accepting, and leaves the listeners open for the next sidecar.
    func leaveListenersToNextSidecar() {
        meshListeners.leaveOpenForNextSidecar()
        listeners.stopAccepting()
    }

    /// Delays a connection attempt while the target workload is asked whether it serves the requested port.
    ///
    /// - Parameter release: resumes the attempt, and must check whether a listener now exists. Called when the query is over, or
    ///   immediately if `Limits.heldDialsMaximum` is reached or the sidecar is stopping.
    func delayConnectWhileQueryingCallee(_ dial: RefusedConnection, release: @escaping () -> Void) {
        guard heldDials.count < Limits.heldDialsMaximum, driver.stage != .stopping else { return release() }
        lastHeldDial += 1
        let id = HeldConnectionAttemptID(number: lastHeldDial)
        heldDials[id] = release
        driver.submitToCore(.dialHeld(id, dial))
    }

    func resumeHeldConnectAttempt(_ id: HeldConnectionAttemptID) { heldDials.removeValue(forKey: id)?() }

    /// Handles the connection attempts that the kernel has queued for the sidecar, if the workload's traffic goes through a veth pair.
    func handleQueuedConnectAttempts(_ dials: [QueuedPacket]) {
        for packet in dials {
            guard let dial = RefusedConnection(sent: packet.bytes) else {
                driver.launcher.send(.goOn(packet.number))
                continue
            }
            delayConnectWhileQueryingCallee(dial) { [unowned self] in
                driver.launcher.send(.goOn(packet.number))
            }
        }
    }

    /// Passes or drops packets that the kernel has queued in the workload's network namespace. With both `veth` and `slirp`, the
    /// kernel queues pings, multicast, and connections to the workload's own address.
    func passOrDropQueuedPackets(_ packets: [QueuedPacket]) {
        for packet in packets {
            var passes = true
            if let sent = OutgoingIPHeader(packet.bytes), sent.isICMP {
                passes = driver.core.allowsPing(to: sent.destination)
                driver.submitToCore(.pinged(sent.destination))
            } else if let dial = RefusedConnection(sent: packet.bytes) {
                if dial.flowProtocol == .udp {
                    driver.submitToCore(.dialRefused(dial))
                } else {
                    driver.program.relayConnectionToOwnPort(at: dial.destination)
                }
            }
            driver.launcher.send(.verdict(packet.number, passes: passes))
        }
    }

    /// Handles connection attempts that the kernel has refused. If the kernel can't queue attempts, the sidecar still asks the
    /// target workload whether it serves the port, so that the program's retry can succeed.
    func handleRefusedConnectAttempts(_ dials: [RefusedConnection]) {
        for dial in dials {
            driver.submitToCore(.dialRefused(dial))
            if !kernelHoldsDials { delayConnectWhileQueryingCallee(dial) {} }
        }
    }
}
