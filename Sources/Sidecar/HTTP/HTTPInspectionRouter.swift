import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Routes each connection to the program's HTTP ports through the HTTP process, and keeps that process's request rules for each
/// client (`HTTPRequestPermissions`) up to date.
final class HTTPInspectionRouter {
    /// The source of loopback socket pairs, or nil until the workload's network exists.
    private(set) var pairs: LoopbackSocketPairFactory?
    private(set) var metrics = RequestMetrics()
    let sockets: InspectedHTTPSockets

    private let driver: SidecarDriver
    private unowned let service: HTTPProcessController
    /// The rules about allowed HTTP requests that the sidecar has sent to its current HTTP process. Messages between the two
    /// processes identify a set of rules by its index in this array.
    private var grants: [(subject: RequestConnectionInfo, grant: HTTPRequestPermissions)] = []
    private var numbers: [RequestConnectionInfo: Int] = [:]
    private var grantsEpoch: DecisionEpoch?

    init(_ driver: SidecarDriver, _ service: HTTPProcessController) {
        self.driver = driver
        self.service = service
        sockets = InspectedHTTPSockets(events: driver.socketEvents)
    }

    func setUpSocketPairFactory(for network: SidecarNetworkSetup) {
        do {
            pairs = try LoopbackSocketPairFactory(
                sockets: driver.sockets, kind: network.datapath == .veth ? .meshTCP : .workloadTCP)
        } catch {
            driver.logErrorAndFailStartup("cannot serve http ports: \(error)")
        }
    }

    // MARK: Routing connections through the HTTP process

    /// Routes a flow through the HTTP process on its way to the socket `program`. Returns the flow's local end, or nil if the
    /// flow must be refused.
    func makeFlowThroughHTTPProcess(programSocket program: Int32, for flow: FlowHandle)
        -> HTTPProcessBackedFlow?
    {
        registerWithHTTPProcess(programSocket: program, for: flow).map {
            HTTPProcessBackedFlow(
                $0.caller, of: $0.link, handle: flow, owner: driver.router, events: driver.socketEvents)
        }
    }

    /// Routes a flow through the HTTP process like `makeFlowThroughHTTPProcess`, but returns a socket. A socket that a peer's sidecar has passed can
    /// be spliced only to another socket.
    func makeSocketThroughHTTPProcess(programSocket program: Int32, for flow: FlowHandle) -> Int32? {
        guard let pair = pairs?.makeSocketPair() else { return abortSocketsAndReturnNil([program]) }
        guard let (link, caller) = registerWithHTTPProcess(programSocket: program, for: flow) else {
            return abortSocketsAndReturnNil([pair.caller, pair.inspected])
        }
        sockets.adoptSocket(
            pair.inspected, of: .flow(flow.number), isProgramSide: false, attachingTo: link, stream: caller)
        return pair.caller
    }

    func handle(_ event: PortProxyHTTPInterface.Event) {
        switch event {
        case .cut(let number): sockets.abort(.published(number))
        case .connected(let number, let client, let target, let socket, let program):
            guard let port = driver.core.configuration.httpPort(forProgramPort: target) else {
                return [socket, program].forEach(Socket.abort)
            }
            guard
                let (link, caller) = registerWithHTTPProcess(
                    programSocket: program, .published(number),
                    RequestConnectionInfo(peer: .outside, port: port),
                    from: client)
            else { return Socket.abort(socket) }
            sockets.adoptSocket(
                socket, of: .published(number), isProgramSide: false, attachingTo: link, stream: caller)
        }
    }

    private func registerWithHTTPProcess(programSocket program: Int32, for flow: FlowHandle) -> (
        link: HTTPProcessStreamMultiplexer, caller: StreamID
    )? {
        guard let origin = driver.core.callerInfo(ofInboundFlow: flow) else {
            return abortSocketsAndReturnNil([program])
        }
        return registerWithHTTPProcess(
            programSocket: program, .flow(flow.number), origin.subject, from: origin.source)
    }

    /// Registers a connection with the HTTP process, and returns the stream for the client's data. Resets the socket and returns
    /// nil if the process is down.
    private func registerWithHTTPProcess(
        programSocket program: Int32, _ id: HTTPConnectionID, _ subject: RequestConnectionInfo,
        from source: Endpoint
    )
        -> (link: HTTPProcessStreamMultiplexer, caller: StreamID)?
    {
        guard let link = service.link else {
            driver.counters.refusedConnections += 1
            return abortSocketsAndReturnNil([program])
        }
        let number: Int = numbers[subject] ?? grants.count
        if number == grants.count {
            numbers[subject] = number
            grants.append((subject, requestPermissions(for: subject)))
            service.send(.grant(number, grants[number].grant))
        }
        let (caller, stream): (StreamID, StreamID) = (link.allocateStreamID(), link.allocateStreamID())
        service.send(
            .inspect(
                HTTPConnectionOrigin(id: id, grant: number, source: source), caller: caller.number,
                program: stream.number))
        sockets.adoptSocket(program, of: id, isProgramSide: true, attachingTo: link, stream: stream)
        return (link, caller)
    }

    private func abortSocketsAndReturnNil<Result>(_ descriptors: [Int32]) -> Result? {
        descriptors.forEach(Socket.abort)
        return nil
    }

    // MARK: Which HTTP requests a client may make

    private func requestPermissions(for subject: RequestConnectionInfo) -> HTTPRequestPermissions {
        driver.core.requestPermissions(for: subject, at: .current())
    }

    /// Sends the HTTP process the request rules that have changed. Does nothing unless the sidecar's authorization inputs have
    /// changed since the last call. Messages to that process arrive in order, so the new rules apply to all data that is sent
    /// later.
    func sendChangedRequestPermissions() {
        guard grantsEpoch != driver.core.decisionEpoch else { return }
        grantsEpoch = driver.core.decisionEpoch
        for number in grants.indices {
            let grant: HTTPRequestPermissions = requestPermissions(for: grants[number].subject)
            guard grant != grants[number].grant else { continue }
            grants[number].grant = grant
            service.send(.grant(number, grant))
        }
    }

    func clearSentRequestPermissions() { (grants, numbers) = ([], [:]) }

    // MARK: Reports

    func addRequestCounts(_ counts: RequestCounts, permissionsIndex number: Int, rule: String)
        throws(HTTPProcessFrame
        .MalformedFrameError)
    {
        guard grants.indices.contains(number) else { throw HTTPProcessFrame.MalformedFrameError() }
        metrics.add(
            counts, peer: grants[number].grant.caller, port: grants[number].subject.port.port, rule: rule)
    }

    func recordRefusedRequest(
        _ refusal: RequestRefusalReason, request: String, from origin: HTTPConnectionOrigin, isEnforced: Bool
    )
        throws(HTTPProcessFrame.MalformedFrameError)
    {
        guard grants.indices.contains(origin.grant) else { throw HTTPProcessFrame.MalformedFrameError() }
        let subject: RequestConnectionInfo = grants[origin.grant].subject
        let refused = RefusedRequestDetails(
            peer: subject.peer.workload, source: origin.source, port: subject.port, request: request,
            refusal: refusal, isEnforced: isEnforced)
        let flow: FlowHandle? =
            if case .flow(let number) = origin.id { FlowHandle(number: number) } else { nil }
        driver.submitToCore(.requestRefused(refused, on: flow))
    }
}
