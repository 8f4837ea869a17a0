import Glibc
import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// The receiver of the workload's traffic through its TAP. All calls come on the client's event loop.
package protocol StackClientDelegate: AnyObject {
    /// The workload opens a TCP connection to a virtual address, which is held until `answer`: within
    /// `Limits.stackAnswerTime`, or, after `wait`, within `Limits.stackWaitTime`.
    func stack(
        _ stack: StackClient, asks id: StackQuestionID, from source: Endpoint, to destination: Endpoint)
    /// A connection that was answered with `open` is established. `flow` is a connected, non-blocking unix
    /// stream socket, and the delegate's to close. Its end is a FIN only if a message says so (`StackConnection`).
    func stack(
        _ stack: StackClient, opened flow: CInt, for id: StackQuestionID, from source: Endpoint,
        to destination: Endpoint)
    /// The workload has sent a FIN after the bytes in the connection's socket, or the connection was reset.
    func stack(_ stack: StackClient, ended id: StackQuestionID, isClean: Bool)
    /// The workload sent a datagram to a virtual address; answer with `send` or `refuse`, or not at all.
    func stack(
        _ stack: StackClient, received datagram: [UInt8], from source: Endpoint, to destination: Endpoint)
    /// A flow out of the mesh was opened, refused or closed.
    func stack(_ stack: StackClient, reports egress: EgressReport)
    func stack(_ stack: StackClient, counts counters: StackCounters)
    /// The process is gone, and the egress flows and unanswered questions with it. Flows that were handed
    /// over have to be reset. It starts again with the next frame.
    func stack(_ stack: StackClient, ended reason: String)
    /// The workload's connections that a lost stack process carried, each with the workload's end first.
    func orphans(of stack: StackClient) -> [FourTuple]
}

extension StackClientDelegate {
    package func orphans(of stack: StackClient) -> [FourTuple] { [] }
}

extension EgressReport {
    /// This report as an input of the core.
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

extension EgressReport.End {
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

/// Starts and ends the user-space stack's process. The launcher does that, since a sidecar may execute nothing.
package protocol StackStarter: AnyObject {
    /// - Parameter channel: the process's end, which stays the caller's.
    func startStack(channel: CInt) throws(SystemError)
    /// Ends the process that was started last, whatever it is doing.
    func endStack()
}
