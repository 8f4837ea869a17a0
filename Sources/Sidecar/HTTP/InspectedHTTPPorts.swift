import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Routes each connection to the program's HTTP ports through the HTTP process, and keeps that process's request rules for each
/// client (`HTTPRequestPermissions`) up to date.
final class InspectedHTTPPorts {
    /// The source of loopback socket pairs, or nil until the workload's network exists.
    private(set) var pairs: LoopbackSocketPairFactory?
    private(set) var metrics = RequestMetrics()
    let sockets: InspectedHTTPSockets

    private let driver: Driver
    private unowned let service: HTTPProcessController
    /// The request rules that have been sent to the current HTTP process. Messages refer to them by their index.
    private var grants: [(subject: RequestConnectionInfo, grant: HTTPRequestPermissions)] = []
    private var numbers: [RequestConnectionInfo: Int] = [:]
    private var grantsEpoch: DecisionEpoch?

    init(_ driver: Driver, _ service: HTTPProcessController) {
        self.driver = driver
        self.service = service
        sockets = InspectedHTTPSockets(events: driver.socketEvents)
    }

    func attachNetwork(_ network: SidecarNetworkSetup) {
        do {
            pairs = try LoopbackSocketPairFactory(
                sockets: driver.sockets, kind: network.datapath == .veth ? .meshTCP : .workloadTCP)
        } catch {
            driver.logErrorAndFailStartup("cannot serve http ports: \(error)")
        }
    }

    // MARK: Connections

    /// Routes a flow through the HTTP process on its way to the socket `program`. Returns the flow's local end, or nil if the
    /// flow must be refused.
    func makeInspectedFlow(programSocket program: Int32, for flow: FlowHandle) -> HTTPProcessFlow? {
        startInspection(programSocket: program, for: flow).map {
            HTTPProcessFlow(
                $0.caller, of: $0.link, handle: flow, owner: driver.router, events: driver.socketEvents)
        }
    }

    /// Routes a flow through the HTTP process like `makeInspectedFlow`, but returns a socket. A socket that a peer's sidecar has passed can
    /// be spliced only to another socket.
    func makeInspectedSocket(programSocket program: Int32, for flow: FlowHandle) -> Int32? {
        guard let pair = pairs?.makeSocketPair() else { return abortSockets([program]) }
        guard let (link, caller) = startInspection(programSocket: program, for: flow) else {
            return abortSockets([pair.caller, pair.inspected])
        }
        sockets.add(pair.inspected, of: .flow(flow.number), isProgram: false, to: link, caller)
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
                let (link, caller) = startInspection(
                    programSocket: program, .published(number),
                    RequestConnectionInfo(peer: .outside, port: port),
                    from: client)
            else { return Socket.abort(socket) }
            sockets.add(socket, of: .published(number), isProgram: false, to: link, caller)
        }
    }

    private func startInspection(programSocket program: Int32, for flow: FlowHandle) -> (
        link: HTTPProcessLink, caller: StreamID
    )? {
        guard let origin = driver.core.inboundConnectionInfo(of: flow) else { return abortSockets([program]) }
        return startInspection(
            programSocket: program, .flow(flow.number), origin.subject, from: origin.source)
    }

    /// Registers a connection with the HTTP process, and returns the stream for the client's data. Resets the socket and returns
    /// nil if the process is down.
    private func startInspection(
        programSocket program: Int32, _ id: HTTPConnectionID, _ subject: RequestConnectionInfo,
        from source: Endpoint
    )
        -> (link: HTTPProcessLink, caller: StreamID)?
    {
        guard let link = service.link else {
            driver.counters.refusedConnections += 1
            return abortSockets([program])
        }
        let number: Int = numbers[subject] ?? grants.count
        if number == grants.count {
            numbers[subject] = number
            grants.append((subject, grant(for: subject)))
            service.send(.grant(number, grants[number].grant))
        }
        let (caller, stream): (StreamID, StreamID) = (link.allocateStreamID(), link.allocateStreamID())
        service.send(
            .inspect(
                HTTPConnectionOrigin(id: id, grant: number, source: source), caller: caller.number,
                program: stream.number))
        sockets.add(program, of: id, isProgram: true, to: link, stream)
        return (link, caller)
    }

    private func abortSockets<Result>(_ descriptors: [Int32]) -> Result? {
        descriptors.forEach(Socket.abort)
        return nil
    }

    // MARK: Grants

    private func grant(for subject: RequestConnectionInfo) -> HTTPRequestPermissions {
        driver.core.requestPermissions(for: subject, at: .current())
    }

    /// Sends changed request rules to the HTTP process, once per `DecisionEpoch` (version of the authorization inputs). The
    /// channel to that process preserves order, so the new rules apply to all data that is sent later.
    func sendChangedRequestGrants() {
        guard grantsEpoch != driver.core.decisionEpoch else { return }
        grantsEpoch = driver.core.decisionEpoch
        for number in grants.indices {
            let grant: HTTPRequestPermissions = grant(for: grants[number].subject)
            guard grant != grants[number].grant else { continue }
            grants[number].grant = grant
            service.send(.grant(number, grant))
        }
    }

    func forgetGrants() { (grants, numbers) = ([], [:]) }

    // MARK: Reports

    func add(_ counts: RequestCounts, grant number: Int, rule: String) throws(HTTPProcessFrame
        .MalformedFrameError)
    {
        guard grants.indices.contains(number) else { throw HTTPProcessFrame.MalformedFrameError() }
        metrics.add(
            counts, peer: grants[number].grant.caller, port: grants[number].subject.port.port, rule: rule)
    }

    func record(
        _ refusal: RequestRefusal, of request: String, from origin: HTTPConnectionOrigin, isEnforced: Bool
    )
        throws(HTTPProcessFrame.MalformedFrameError)
    {
        guard grants.indices.contains(origin.grant) else { throw HTTPProcessFrame.MalformedFrameError() }
        let subject: RequestConnectionInfo = grants[origin.grant].subject
        let refused = RefusedRequest(
            peer: subject.peer.workload, source: origin.source, port: subject.port, request: request,
            refusal: refusal, isEnforced: isEnforced)
        let flow: FlowHandle? =
            if case .flow(let number) = origin.id { FlowHandle(number: number) } else { nil }
        driver.submit(.requestRefused(refused, on: flow))
    }
}
