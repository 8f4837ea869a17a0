import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

/// Runs each way into a workload against each place where a request rule can be written.
@Suite("Request rules on every way in")
struct WayInTests {
    private static let api = try! WorkloadName(namespace: "shop", name: "api")
    private static let edge = try! WorkloadName(namespace: "shop", name: "edge")
    private static let port = ServicePort(8080, .tcp)
    private let now = Now(monotonic: MonotonicTime(nanoseconds: 1), wall: TrustFixture.now)

    /// Each place refuses its own path, and allows those of the others.
    private enum Place: String, CaseIterable {
        case acceptsOutside, acceptsEverybody, acceptsCaller
        case policyAllowsOutside, policyAllowsCaller, policyDeniesOutside, policyDeniesCaller
        /// These rules refuse nothing, and must not lift the others.
        case policyAllowsMesh, acceptsCallerWhole
    }

    private struct Row {
        /// The workload whose sidecar opens the flow; `outside/clients` if there is none.
        var caller: WorkloadName
        var isBeside = false
        var isForwarded = false
        var hasLine = true
        var header: WorkloadName
        var binding: Set<Place>
    }

    private static let ofOutside: Set<Place> = [
        .acceptsOutside, .acceptsEverybody, .policyAllowsOutside, .policyDeniesOutside,
    ]
    private static let ofCaller: Set<Place> = [
        .acceptsCaller, .acceptsEverybody, .policyAllowsCaller, .policyDeniesCaller,
    ]
    private static let rows: [ConnectionEntryPoint: Row] = [
        .peer: Row(caller: edge, hasLine: false, header: edge, binding: ofCaller),
        .besidePort: Row(caller: edge, isBeside: true, header: edge, binding: ofCaller),
        .forwardedPort: Row(caller: edge, isForwarded: true, header: edge, binding: ofCaller),
        .forwarder: Row(caller: edge, header: .outsideClients, binding: ofOutside.union(ofCaller)),
        .ownPort: Row(caller: .outsideClients, hasLine: false, header: .outsideClients, binding: ofOutside),
        .gateway: Row(caller: .gateway, header: .outsideClients, binding: ofOutside),
        .portRelay: Row(caller: api.portRelay, header: .outsideClients, binding: ofOutside),
        .site: Row(caller: .sites, hasLine: false, header: .outsideClients, binding: ofOutside),
    ]

    /// Rules that name one party in one list add up, as the guide says, so neither of such a pair refuses its own path.
    private static func addsUp(_ one: Place, _ other: Place, on way: ConnectionEntryPoint) -> Bool {
        let pair: Set<Place> = [one, other]
        if pair == [.acceptsOutside, .acceptsEverybody] { return way.isOutside }
        if pair == [.acceptsCaller, .acceptsEverybody] { return rows[way]?.caller == edge }
        return false
    }

    private func isRefused(by place: Place, among places: Set<Place>, _ way: ConnectionEntryPoint, _ row: Row)
        -> Bool
    {
        guard row.binding.contains(place) else { return false }
        // On a forwarder `*/*` binds twice, and the other entry lifts only one of the two lists.
        let bindsTwice = place == .acceptsEverybody && way == .forwarder
        if places.contains(.acceptsCallerWhole), [.acceptsCaller, .acceptsEverybody].contains(place),
            row.caller == Self.edge
        {
            return bindsTwice
        }
        return bindsTwice || !places.contains { $0 != place && Self.addsUp(place, $0, on: way) }
    }

    private func grant(_ places: Set<Place>, _ row: Row, isMarked: Bool) throws -> HTTPRequestPermissions {
        func pattern(_ text: String) throws -> IdentityPattern {
            try IdentityPattern(parsing: text, namespace: "shop", trustDomain: nil)
        }
        func others(than place: Place) throws -> [RequestRule] {
            try RequestRule.parseList(Place.allCases.filter { $0 != place }.map { "GET /\($0)" })
        }
        var configuration = WorkloadConfiguration(workload: Self.api)
        (configuration.serves, configuration.httpPorts) = ([Self.port], [Self.port: .http])
        var rules: [PolicyRule] = []
        for place in places.sorted(by: { $0.rawValue < $1.rawValue }) {
            let from: String =
                switch place {
                case .acceptsOutside, .policyAllowsOutside, .policyDeniesOutside: "outside/clients"
                case .acceptsEverybody: "*/*"
                case .policyAllowsMesh: "mesh/*"
                case .acceptsCaller, .acceptsCallerWhole, .policyAllowsCaller, .policyDeniesCaller:
                    "shop/edge"
                }
            var rule = PolicyFixture.rule(.allow, from: from, to: "shop/api")
            switch place {
            case .acceptsOutside, .acceptsEverybody, .acceptsCaller:
                configuration.accepts.append(
                    .init(from: try pattern(from), ports: [], requests: try others(than: place)))
                continue
            case .acceptsCallerWhole:
                configuration.accepts.append(.init(from: try pattern(from), ports: []))
                continue
            case .policyAllowsOutside, .policyAllowsCaller: rule.requests = try others(than: place)
            case .policyDeniesOutside, .policyDeniesCaller:
                (rule.action, rule.requests) = (.deny, try RequestRule.parseList(["GET /\(place)"]))
            case .policyAllowsMesh: break
            }
            rules.append(rule)
        }
        // The remaining entries and rules only open the connection.
        if places.isDisjoint(with: [.acceptsCaller, .acceptsEverybody]) || row.caller != Self.edge {
            configuration.accepts.append(.init(from: try pattern("\(row.caller)"), ports: []))
        }
        let hasOwnRule: Bool =
            row.caller == Self.edge
            ? places.contains(.policyAllowsCaller)
            : row.caller == .outsideClients && places.contains(.policyAllowsOutside)
        if !hasOwnRule { rules.append(PolicyFixture.rule(.allow, from: "\(row.caller)", to: "shop/api")) }
        var document = try PolicyFixture().document(mode: .enforce, unmatched: .deny)
        document.allRules = rules
        let end = AuthorizationPreview.SidecarInputs(
            configuration: configuration, standing: (now.wall + .seconds(60), PolicyFixture.head),
            policy: CompiledPolicy(document, head: PolicyFixture.head))
        return AuthorizationPreview.allowedHTTPRequests(
            calleeInputs: end, from: PolicySubject(row.caller), isMarkedOutside: isMarked, port: Self.port,
            at: now)
    }

    @Test("the clients of mesh forward at another address than the loopback are outside clients")
    func publicForward() {
        let opener = WorkloadConfiguration(workload: Self.edge)
        var line = PortPublication(port: ServicePort(80, .tcp), target: 8080, callee: PeerName(Self.api))
        line.isForwarded = true
        #expect(ConnectionEntryPoint(of: opener, to: PeerName(Self.api), by: line) == .forwarder)
        #expect(
            PolicyQuery.forOutsideClients(at: line, of: opener, ownSubject: PolicySubject(Self.edge))?.from
                == .outside)
    }

    @Test(
        "one rule, and any two, bind exactly the clients that they name",
        arguments: ConnectionEntryPoint.allCases)
    func rules(way: ConnectionEntryPoint) throws {
        let row = try #require(Self.rows[way], "add a row for this way in")
        var opener = WorkloadConfiguration(workload: row.caller)
        opener.isBeside = row.isBeside
        var line = PortPublication(port: ServicePort(80, .tcp), target: 8080, callee: PeerName(Self.api))
        line.isForwarded = row.isForwarded
        if row.isForwarded { line.address = IPAddress(v4: 0x7F00_0001) }
        #expect(ConnectionEntryPoint(of: opener, to: PeerName(Self.api), by: row.hasLine ? line : nil) == way)
        if row.hasLine {
            let asksPolicy: Bool =
                PolicyQuery.forOutsideClients(at: line, of: opener, ownSubject: PolicySubject(row.caller))
                != nil
            #expect(
                asksPolicy == way.isOutside, "the policy's rules for whole connections of outside clients")
        }
        for first in Place.allCases {
            for second in Place.allCases {
                let places: Set<Place> = [first, second]
                let grant = try grant(places, row, isMarked: row.hasLine && way.isOutside)
                #expect(grant.caller == "\(row.header)")
                for place in Place.allCases {
                    let expected: Bool =
                        places.contains(place) && isRefused(by: place, among: places, way, row)
                    let decision = grant.authorizeRequest(method: "GET", target: Array("/\(place)".utf8))
                    let found: Bool = if case .refused = decision { true } else { false }
                    #expect(found == expected, "/\(place) under \(first) and \(second): \(decision)")
                }
            }
        }
    }
}
