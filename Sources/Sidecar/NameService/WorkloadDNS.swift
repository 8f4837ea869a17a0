import Identity
import SidecarLogic
import SidecarProtocol
import Workloads

/// Passes the workload's DNS queries to the core, and to the host's resolver if the core says so.
final class WorkloadDNS {
    private let driver: Driver
    private(set) lazy var names = NameService(loop: driver.loop) { [unowned self] query, question in
        guard driver.identity.credentials != nil else {
            return earlyQueries.append(.nameQuery(query, question))
        }
        driver.feed(.nameQuery(query, question))
    }
    private lazy var resolver = HostResolver(loop: driver.loop)
    /// A running program's name queries wait for the first certificate, without which the core knows no callee.
    private var earlyQueries: [SidecarCore.Input] = []

    init(_ driver: Driver) { self.driver = driver }

    func lookUp(_ host: String) {
        resolver.lookUp(host, usesSearchList: driver.core.usesSearchList(for: host)) { [unowned self] in
            driver.feed(.lookedUp(host, $0))
        }
    }

    func reply(_ query: QueryID, _ answer: NameAnswer) {
        switch answer {
        case .relay(let name, let type):
            resolver.records(of: name, type: type) { [unowned self] in names.answer(query, $0) }
        case .reverse(let address, let name, let type, let scopes):
            resolver.records(of: address, name: name, type: type, in: scopes) { [unowned self] in
                names.answer(query, $0)
            }
        default: names.answer(query, answer)
        }
    }

    func flushPendingQueries() { for query in exchange(&earlyQueries, with: []) { driver.feed(query) } }
}
