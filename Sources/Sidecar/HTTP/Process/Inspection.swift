import Primitives
import SidecarProtocol
import Workloads

enum RequestEvent: Equatable {
    /// The latency is nil unless the program has responded.
    case counted(rule: String, RequestOutcome, latency: MonotonicTime.Duration?)
    case refused(request: String, RequestRefusal, isEnforced: Bool = true)

    init(_ refusal: RequestRefusal, of method: String, _ target: [UInt8], isEnforced: Bool = true) {
        self = .refused(
            request: RequestEvent.text(method, target), refusal, isEnforced: isEnforced)
    }

    /// The request as records show it. An invalid method may be any text, and is left out.
    static func text(_ method: String, _ target: [UInt8]) -> String {
        "\(RequestMethod.isValid(method) ? method : "?") \(RequestPath.printable(target))"
    }
}

/// The caller and the rules of a connection to the program.
struct Inspection {
    let origin: HTTPOrigin
    var grant: RequestGrant
    unowned let worker: HTTPWorker

    func report(_ event: RequestEvent) { worker.handle(event, from: origin) }
}
