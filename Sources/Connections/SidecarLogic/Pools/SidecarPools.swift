// A sidecar's copies of the linked pools that its config names, and their download from the node.

import Identity
import Primitives
import SidecarProtocol

struct SidecarPools {
    struct LinkedPool {
        @Boxed var link: PoolLink
        /// Nil until the pool's trust bundle has arrived.
        @Boxed var trust: PoolTrust?
        /// Whether all documents of the node's first offer have arrived. Before that, a revocation may still be missing.
        var isLoaded: Bool = false
        /// Whether the pool has ended the link. A host of that pool may not know this yet, and would still accept calls.
        var hasEnded: Bool = false
        /// The pool's hosts to which this host's node is connected.
        var detours: [Endpoint] = []

        /// The pool's trust, if its workloads may be trusted now.
        var usableTrust: PoolTrust? { isLoaded && !hasEnded && trust?.obstacle == nil ? trust : nil }
    }

    var linked: [PoolName: LinkedPool] = [:]
    /// The addresses that the previous sidecar saved, until the address table adopts them.
    var restoredAddresses: [UInt8]?
    var assembler: PoolDocumentAssembler = PoolDocumentAssembler()
    /// The documents to fetch. The first has been requested if `isFetching` is true. They are fetched one at a time, so that a pool
    /// with large documents can't overflow the node's queue for this sidecar.
    private var wanted: [(link: PoolLinkID, id: UInt64)] = []
    private var isFetching: Bool = false

    func pool(of link: PoolLinkID) -> PoolName? { linked.first { $0.value.link.id == link }?.key }

    func isWaiting(for link: PoolLinkID) -> Bool { wanted.contains { $0.link == link } }

    /// Replaces the documents that are to be fetched for a link.
    mutating func want(_ ids: [UInt64], of link: PoolLinkID) {
        let requested: [(link: PoolLinkID, id: UInt64)] = Array(wanted.prefix(isFetching ? 1 : 0))
        let new: [(link: PoolLinkID, id: UInt64)] = ids.map { (link, $0) }.filter { next in
            !requested.contains { $0 == next }
        }
        wanted = requested + wanted.dropFirst(requested.count).filter { $0.link != link } + new
    }

    /// Returns the next request to the node, or nil if there is none or another is outstanding.
    mutating func takeRequest() -> PoolMessage? {
        guard !isFetching, let next = wanted.first else { return nil }
        isFetching = true
        return PoolMessage(next.link, .request([next.id]))
    }

    mutating func finishRequest() {
        if isFetching { wanted.removeFirst() }
        isFetching = false
    }

    mutating func forgetRequests() { (wanted, isFetching, assembler) = ([], false, PoolDocumentAssembler()) }
}
