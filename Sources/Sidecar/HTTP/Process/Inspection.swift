import Primitives
import SidecarProtocol
import Workloads

enum RequestEvent: Equatable {
    /// The latency is nil unless the program has responded.
    case counted(rule: String, RequestOutcome, latency: MonotonicTime.Duration?)
    case refused(request: String, RequestRefusal, isEnforced: Bool = true)

    init(_ refusal: RequestRefusal, of method: String, _ target: [UInt8], isEnforced: Bool = true) {
        self = .refused(
            request: "\(method) \(RequestPath.printable(target))", refusal, isEnforced: isEnforced)
    }
}

/// The caller and the rules of a connection to the program.
struct Inspection {
    let origin: HTTPOrigin
    var grant: RequestGrant
    unowned let worker: HTTPWorker

    func report(_ event: RequestEvent) { worker.handle(event, from: origin) }
}
