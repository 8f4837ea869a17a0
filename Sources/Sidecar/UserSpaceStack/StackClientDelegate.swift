import Glibc
import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Receives the traffic that the workload sends through its TAP device. All methods are called on the `UserSpaceStackClient`'s event loop.
package protocol StackClientDelegate: AnyObject {
    /// Called when the workload opens a TCP connection to a virtual IP. The connection stays pending until the delegate calls
    /// `answerConnectionQuery`. The delegate has `Limits.stackAnswerTime` to do so, or `Limits.stackWaitTime` if it first answers
    /// `wait`.
    func stack(
        _ stack: UserSpaceStackClient, asks id: UserSpaceStackConnectionID, from source: Endpoint,
        to destination: Endpoint)
    /// Called when an approved connection is established. `flow` is a connected, non-blocking Unix stream socket that the
    /// delegate must close. An EOF on that socket means a TCP FIN only if a separate message says so (see
    /// `UserSpaceStackConnection`).
    func stack(
        _ stack: UserSpaceStackClient, opened flow: CInt, for id: UserSpaceStackConnectionID,
        from source: Endpoint,
        to destination: Endpoint)
    /// Called when the workload has closed its side of a connection. `isClean` is true for a FIN and false for a reset.
    func stack(_ stack: UserSpaceStackClient, ended id: UserSpaceStackConnectionID, isClean: Bool)
    /// Called when the workload sends a datagram to a virtual IP. The delegate may respond with `send` or `sendPortUnreachable`.
    func stack(
        _ stack: UserSpaceStackClient, received datagram: [UInt8], from source: Endpoint,
        to destination: Endpoint)
    /// Called when an egress flow is opened, refused or closed.
    func stack(_ stack: UserSpaceStackClient, reports egress: EgressFlowReport)
    func stack(_ stack: UserSpaceStackClient, counts counters: UserSpaceStackFrameCounters)
    /// Called when the user-space stack's process has exited or failed to start. Egress flows and pending queries are lost with
    /// the process. The delegate must reset the flows that it was handed. A new process can start after a backoff.
    func stack(_ stack: UserSpaceStackClient, ended reason: String)
    /// Returns the workload's connections that were open before the process of the user-space network stack restarted. In each
    /// tuple, the source is the workload.
    func connectionsOfPreviousProcess(of stack: UserSpaceStackClient) -> [FourTuple]
}

extension StackClientDelegate {
    package func connectionsOfPreviousProcess(of stack: UserSpaceStackClient) -> [FourTuple] { [] }
}

extension EgressFlowReport {
    /// This report, converted to an input for the sidecar core.
    package var input: SidecarCore.Input {
        let source = Endpoint(tuple.source)
        let destination = Endpoint(tuple.destination)
        return switch event {
        case .opened:
            .egressAttempted(source: source, destination: destination, flowProtocol, isAllowed: true)
        case .refused(.limit, _):
            .egressLimited(source: source, destination: destination, flowProtocol)
        case .refused:
            .egressAttempted(source: source, destination: destination, flowProtocol, isAllowed: false)
        case .closed(let end, let sent, let received, _):
            .egressEnded(
                source: source, destination: destination, flowProtocol, sent: sent, received: received,
                end.reason)
        }
    }
}

extension EgressFlowReport.CloseCause {
    var reason: CloseReason {
        switch self {
        case .finished: .finished
        case .revoked: .policy
        case .idle: .idle
        case .reset: .workloadReset
        case .abandoned: .shutdown
        }
    }
}

extension FourTuple {
    init?(_ source: Endpoint, _ destination: Endpoint) {
        guard let source = IPv4Endpoint(source), let destination = IPv4Endpoint(destination) else {
            return nil
        }
        self.init(source: source, destination: destination)
    }
}

/// Starts and stops the user-space stack's process. The launcher does the work, because a sidecar may not exec.
package protocol UserSpaceStackProcessControl: AnyObject {
    /// Starts the process. `channel` is the process's end of the socket; the caller retains ownership.
    func startStackProcess(channel: CInt) throws(SystemError)
    /// Kills the most recently started process.
    func killStackProcess()
}
