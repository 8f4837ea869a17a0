import Identity
import Logging
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Workloads

/// Passes the workload's DNS queries to `SidecarCore`, and on to the host's resolver if `SidecarCore` asks for a lookup.
final class WorkloadDNS {
    private let driver: SidecarDriver
    private(set) lazy var server = DNSServer(loop: driver.loop) { [unowned self] query, question in
        guard driver.identity.credentials != nil else {
            return pendingQueries.append(.nameQuery(query, question))
        }
        driver.submitToCore(.nameQuery(query, question))
    }
    private lazy var resolver = HostResolver(loop: driver.loop, runningMaximum: lookupsMaximum) {
        [unowned self] in
        recordLookupRefusedByLimit()
    }
    private var refusedLookupCount: UInt64 = 0
    private var nextWarning = MonotonicTime(nanoseconds: 0)
    /// DNS queries that wait for the sidecar's first certificate. Until then, `SidecarCore` doesn't know which workloads can be called.
    private var pendingQueries: [SidecarCore.Input] = []

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// The number of DNS queries that were refused or dropped because of any limit.
    var refusedCount: UInt64 { server.refusedCount + refusedLookupCount }

    /// The maximum number of concurrent lookups. Each opens up to three sockets, and flows need descriptors too.
    private var lookupsMaximum: Int { min(Limits.resolutionsMaximum, driver.counters.descriptorsMaximum / 4) }

    private func recordLookupRefusedByLimit() {
        refusedLookupCount += 1
        let now = MonotonicTime.current()
        guard now >= nextWarning else { return }
        nextWarning = now + .seconds(60)
        driver.logger.warning(
            """
            a DNS lookup failed, because the sidecar can't start another thread (limit: \(lookupsMaximum) lookups at once); \
            check the host's name servers, and the limit of processes
            """)
    }

    func lookUpWithHostResolver(_ host: String) {
        resolver.lookUp(host, usesSearchList: driver.core.usesSearchList(for: host)) { [unowned self] in
            driver.submitToCore(.lookedUp(host, $0))
        }
    }

    func reply(_ query: DNSQueryID, _ answer: NameServiceAnswer) {
        switch answer {
        case .relay(let name, let type):
            resolver.queryRecords(of: name, type: type) { [unowned self] in answerWithRecords(query, $0) }
        case .reverse(let address, let name, let type, let scopes):
            resolver.reverseLookUp(address, name: name, type: type, allowedScopes: scopes) { [unowned self] in
                answerWithRecords(query, $0)
            }
        default: server.respond(to: query, withAnswer: answer)
        }
    }

    private func answerWithRecords(_ query: DNSQueryID, _ records: HostResolver.RecordsResult) {
        server.respond(to: query, withHostResolverResult: records)
        driver.scheduleIdleMemoryRelease()
    }

    func flushPendingQueries() {
        for query in exchange(&pendingQueries, with: []) { driver.submitToCore(query) }
    }
}
