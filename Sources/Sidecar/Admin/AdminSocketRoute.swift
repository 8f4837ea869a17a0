// The routes of the admin socket. docs/reference/admin-socket.md describes each, and a test compares the two lists.

import Transport

enum AdminSocketRoute: String, CaseIterable {
    case live = "GET /live"
    case ready = "GET /ready"
    case metrics = "GET /metrics"
    case flows = "GET /flows"
    case configuration = "GET /config"
    case status = "GET /status"
    case identity = "GET /identity"
    case certificates = "GET /certificates"
    case describeReplacement = "GET /replace"
    case reload = "POST /reload"
    case renew = "POST /renew"
    case shutdown = "POST /shutdown"
    case withdraw = "POST /withdraw"
    case ping = "POST /ping"
    case pingLarge = "POST /ping/large"
    case drill = "POST /drill"
    case readiness = "POST /readiness"
    case replace = "POST /replace"
    case cut = "POST /cut"

    init?(_ request: AdminRequest) {
        self.init(rawValue: "\(request.method == .get ? "GET" : "POST") \(request.path)")
    }

    /// Returns the 404 or 405 response for a request that matches no route.
    static func unmatchedRouteResponse(for request: AdminRequest) -> AdminResponse {
        let other: String = request.method == .get ? "POST" : "GET"
        guard AdminSocketRoute(rawValue: "\(other) \(request.path)") == nil else {
            return .text(405, "\(request.path) requires \(other)")
        }
        let routes: String = allCases.map(\.rawValue).joined(separator: ", ")
        return .text(404, "\(request.path) isn't a route of this socket; use one of: \(routes)")
    }
}
