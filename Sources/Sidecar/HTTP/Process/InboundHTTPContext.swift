import Primitives
import SidecarProtocol
import Workloads

enum RequestEvent: Equatable {
    /// A request whose outcome is known, for the metrics. The latency is nil unless the program has responded.
    case counted(rule: String, RequestOutcome, latency: MonotonicTime.Duration?)
    case refused(request: String, RequestRefusalReason, isEnforced: Bool = true)

    init(_ refusal: RequestRefusalReason, of method: String, _ target: [UInt8], isEnforced: Bool = true) {
        self = .refused(
            request: RequestEvent.requestLineForFlowRecord(method: method, target: target), refusal,
            isEnforced: isEnforced)
    }

    /// Formats a request for flow records. An invalid method is replaced with `?`, because it could be arbitrary text.
    static func requestLineForFlowRecord(method: String, target: [UInt8]) -> String {
        "\(RequestMethod.isValid(method) ? method : "?") \(RequestPath.printablePath(target))"
    }
}

/// The client's identity and request rules for an inbound HTTP connection to the program.
struct InboundHTTPContext {
    let origin: HTTPConnectionOrigin
    var grant: HTTPRequestPermissions
    unowned let worker: HTTPWorker

    func report(_ event: RequestEvent) { worker.handle(event, from: origin) }
}
