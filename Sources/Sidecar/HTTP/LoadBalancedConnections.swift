import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Hands the program's outbound HTTP connections to the HTTP process, which load-balances their requests. Also opens flows to the
/// callee's instances when the HTTP process asks for them.
final class LoadBalancedConnections {
    private let driver: SidecarDriver
    private unowned let service: HTTPProcessController
    private var streams: [FlowHandle: (id: StreamID, link: HTTPProcessStreamMultiplexer)] = [:]
    private var handles: [StreamID: FlowHandle] = [:]
    private var records = TokenBucket(burst: Limits.requestRecordsMaximum, perSecond: 10)

    init(_ driver: SidecarDriver, _ service: HTTPProcessController) {
        self.driver = driver
        self.service = service
    }

    func perform(_ effect: SidecarCore.BalancingEffect) {
        switch effect {
        case .start: service.startProcess()
        case .route(let number, let route): service.send(.route(number, route))
        case .connection(let id, let route):
            guard let flow = driver.router.flows[id] else { return }
            guard let link = service.link else { return flow.receiveReset(.limit) }
            let stream: StreamID = link.allocateStreamID()
            streams[id] = (stream, link)
            handles[stream] = id
            service.send(.balance(stream.number, route: route))
            link.attach(flow, to: stream)
            flow.attachToStream(link, stream)
        }
    }

    func openFlowToCallee(_ stream: StreamID, for connection: StreamID, preferredSession preferred: LinkID?)
        throws(HTTPProcessFrame
        .MalformedFrameError)
    {
        guard let link = service.link, stream.number % 2 == 0, !link.hasStream(stream) else {
            throw HTTPProcessFrame.MalformedFrameError()
        }
        let router: FlowRouter = driver.router
        let flow = HTTPProcessBackedFlow(
            stream, of: link, handle: router.nextFlowHandle(), owner: router, events: driver.socketEvents)
        guard let parent = handles[connection], router.flows.count < Limits.flowsMaximum else {
            return flow.cut(reason: .limit)
        }
        router.insertLoadBalancedFlow(flow)
        driver.submitToCore(
            .balancing(.upstreamRequested(flow.handle, connection: parent, preferred: preferred)))
    }

    func reportRequestTimeout(of request: String, reason: String, on connection: StreamID) {
        guard let id = handles[connection], records.tryTakeToken(at: .current()) else { return }
        driver.submitToCore(.balancing(.requestExpired(connection: id, request: request, reason: reason)))
    }

    func isLoadBalanced(_ id: FlowHandle) -> Bool { streams[id] != nil }

    /// Tells the sidecar's state machine that a connection has ended, once the HTTP process is done with the connection. This
    /// isn't reported when the socket closes, because the last request may still have to be sent to the destination workload.
    func handleReleaseByHTTPProcess(_ stream: StreamID) {
        if let id = handles.removeValue(forKey: stream) { driver.submitToCore(.flowEnded(id, .finished)) }
    }

    func releaseAllConnections() { handles.keys.sorted().forEach(handleReleaseByHTTPProcess) }

    /// Detaches a load-balanced connection from the HTTP process. Returns false if `id` isn't such a connection.
    @discardableResult func detachFromHTTPProcess(_ id: FlowHandle, reason: CloseReason) -> Bool {
        guard let stream = streams.removeValue(forKey: id) else { return false }
        stream.link.resetStream(stream.id, reason)
        return true
    }
}

extension SidecarDriver {
    /// Reports the HTTP load balancer's state to the sidecar's state machine. Does nothing if the balancer's process may be
    /// unable to start: launchers of earlier releases can't start it, and with `--beside` or `mesh forward` the namespaces for
    /// its sandbox may be unavailable.
    func reportBalancerState(_ state: SidecarCore.BalancerState) {
        guard launcher.protocolLevel >= LaunchProtocolVersion.balancing, !isGateway || workload == .gateway
        else { return }
        submitToCore(.balancing(.state(state)))
    }
}
