// Synchronizes the keys and certificates of HTTPS sites (`SharedSiteCredentialRecord`s) between two hosts, over an
// `AuthenticatedHostConnection`. Each host sends the records that the other lacks.
//
// A host receives a site's key if it may run that site's workloads. Only a host that may run all workloads receives the keys of
// the ACME account and of the private certificate authority, and records are accepted only from such hosts.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

package struct SiteCredentialExchange {
    /// The message format of both requests and responses.
    struct Message {
        /// The version number of each credential record that the sender has, by record id.
        var ranks: [String: UInt64] = [:]
        var records: [SharedSiteCredentialRecord] = []
        /// Used in requests: a hash of the HTTPS sites that both hosts may serve. Before responding, the receiver waits up to 8 s
        /// for its web server (Caddy) to serve these sites with all stored keys and certificates.
        var awaited = ""
        /// Used in responses: `hasLego` says whether the responding host has the ACME client `lego` installed, and `problem`
        /// describes any problem that the host has with serving its HTTPS sites.
        var hasLego = false
        var problem = ""
    }

    private static let timeoutMilliseconds = 8_000

    private let store: SiteCredentialStore
    private let plan: SiteServingPlan
    private let peer: AuthenticatedHost
    /// A hash of the HTTPS sites that both hosts may serve. Other sites are left out, because one of the two hosts may be unable
    /// to read them.
    private let commonDigest: String

    private init(with peer: AuthenticatedHost, _ paths: MeshPaths) throws {
        guard let runner = try RunnerClient(paths) else {
            throw CommandError("mesh-runner isn't running", fix: "try again")
        }
        let routes = try SiteServingPlan.routesOfDeployedWorkloads(from: runner).routes
        let both = [peer, AuthenticatedHost.localHost(paths) ?? peer]
        store = try SiteCredentialStore(paths)
        plan = SiteServingPlan(routes)
        self.peer = peer
        commonDigest = SiteServingPlan(
            routes.filter { route in both.allSatisfy { $0.mayRunAll(["\(route.workload)"]) } }
        ).sitesDigest(in: .domain)
    }

    static func synchronize(with host: String, _ paths: MeshPaths) throws -> SiteStatus.PeerStatus {
        let link = try AuthenticatedHostConnection(to: host, paths)
        let exchange = try SiteCredentialExchange(with: link.peer, paths)
        func sendAndMergeReply(_ request: Message) throws -> Message {
            try link.send(.sites(request.encoded()))
            return try exchange.decodeAndMerge(try link.receiveBytesResponse(within: 60))
        }
        var second = exchange.makeMessage(
            replyingTo: try sendAndMergeReply(exchange.makeMessage(replyingTo: nil)))
        second.awaited = exchange.commonDigest
        let answer = try sendAndMergeReply(second)
        return SiteStatus.PeerStatus(
            hasKeys: link.peer.mayRunEverything, hasLego: answer.hasLego, problem: answer.problem)
    }

    package static func handleRequest(_ bytes: [UInt8], from peer: AuthenticatedHost, _ paths: MeshPaths)
        throws
        -> HostMessage
    {
        let exchange = try SiteCredentialExchange(with: peer, paths)
        let request = try exchange.decodeAndMerge(bytes)
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + timeoutMilliseconds
        while !request.awaited.isEmpty, MonotonicTime.millisecondsExcludingSuspend() < deadline {
            let latest = try SiteCredentialExchange(with: peer, paths)
            if let status = SiteStatus(paths), latest.commonDigest == request.awaited,
                status.domainPlan == latest.plan.sitesDigest(in: .domain), status.store == latest.store.digest
            {
                break
            }
            usleep(100_000)
        }
        exchange.store.reload()
        var answer = exchange.makeMessage(replyingTo: request)
        answer.hasLego = SiteExternalProgram.lego.path != nil
        answer.problem = SiteStatus(paths)?.summary ?? ""
        return .bytes(answer.encoded())
    }

    private func decodeAndMerge(_ bytes: [UInt8]) throws -> Message {
        guard let message = Message(bytes) else { throw HostMessage.unexpected }
        if peer.mayRunEverything { try store.mergeHigherRankedRecords(message.records) }
        return message
    }

    private func makeMessage(replyingTo other: Message?) -> Message {
        var message = Message(ranks: store.records.mapValues(\.rank))
        guard let other else { return message }
        message.records = store.records.values.compactMap {
            SiteCredentialExchange.recordRedactedForPeer($0, peer: peer, in: plan)
        }
        .filter {
            $0.rank > other.ranks[$0.id] ?? 0
        }
        return message
    }

    /// Returns `record` as `peer` may receive it: complete, without its private key, or nil if `peer` may not have it.
    static func recordRedactedForPeer(
        _ record: SharedSiteCredentialRecord, peer: AuthenticatedHost, in plan: SiteServingPlan
    )
        -> SharedSiteCredentialRecord?
    {
        guard !peer.mayRunEverything else { return record }
        switch record.kind {
        case .account, .authority:
            var open = record
            // Send the record without its private key, and with a lower version number (`rank`). If the peer later gains more
            // rights, the full record then replaces this one.
            (open.key, open.rank) = ("", record.key.isEmpty ? record.rank : record.rank - 1)
            return open
        case .certificate, .attempt:
            return peer.mayRunAll((plan.byName[record.name] ?? []).map(\.workload.description)) ? record : nil
        }
    }
}

extension SiteCredentialExchange.Message {
    func encoded() -> [UInt8] {
        CBOR.array([
            .textKeyedMap(ranks, as: CBOR.unsigned), .array(records.map(\.cbor)),
            .text(awaited),
            .bool(hasLego), .text(problem),
        ]).encoded()
    }

    init?(_ bytes: [UInt8]) {
        guard let fields = try? CBORFields(array: CBOR(canonical: bytes)), let ranks = fields[0]?.asMembers
        else { return nil }
        try? self.init(
            ranks: ranks.compactMapValues(\.asUnsigned),
            records: fields.array(1).compactMap(SharedSiteCredentialRecord.init),
            awaited: fields.text(2), hasLego: fields.isTrue(3), problem: fields.text(4))
    }
}
