// The names and patterns of the workloads at the other end of a flow, which may belong to a linked pool.
//
// These types are separate from `WorkloadName` and `IdentityPattern`, so that code which knows only one domain can't mistake a
// workload of another pool for its local namesake.

/// The name of a workload that a sidecar calls or accepts: `namespace/name`, or `pool/namespace/name` in a linked pool.
package struct PeerName: Hashable, Sendable, Comparable, CustomStringConvertible {
    /// The workload's pool; nil for the local domain.
    package let pool: PoolName?
    /// The name that the workload has inside its own domain. Use `local` to compare it with the workloads of this domain.
    package let nameInPool: WorkloadName

    package init(_ workload: WorkloadName, in pool: PoolName? = nil) {
        self.pool = pool
        nameInPool = workload
    }

    /// Parses exactly the form that `description` produces.
    package init?(written text: String) {
        guard let name = PeerPattern(written: text)?.exactName else { return nil }
        self = name
    }

    /// The workload's name if it belongs to the local domain; otherwise nil.
    package var local: WorkloadName? { pool == nil ? nameInPool : nil }

    package func _rawHashValue(seed: Int) -> Int {
        nameInPool._rawHashValue(seed: pool?._rawHashValue(seed: seed) ?? seed)
    }

    package var isForeign: Bool { pool != nil }

    package var description: String { pool.map { "\($0)/\(nameInPool)" } ?? nameInPool.description }

    /// Returns the local name if this name spells out the pool `own`, and otherwise the name itself.
    package func resolved(inPool own: PoolName?) -> PeerName { pool == own ? PeerName(nameInPool) : self }

    package static func < (left: PeerName, right: PeerName) -> Bool {
        guard left.pool != right.pool else { return left.nameInPool < right.nameInPool }
        return left.pool?.description ?? "" < right.pool?.description ?? ""
    }

    /// A workload of another pool never equals a local name.
    package static func == (left: PeerName, right: WorkloadName) -> Bool {
        left.pool == nil && left.nameInPool == right
    }

    package static func != (left: PeerName, right: WorkloadName) -> Bool { !(left == right) }
}

/// A pattern of peers' names. A pattern without a pool matches only the local domain, and the pool is never a wildcard.
package struct PeerPattern: Hashable, Sendable, CustomStringConvertible {
    package let pool: PoolName?
    /// The pattern for the namespace and the name.
    package let patternInPool: IdentityPattern

    package init(_ pattern: IdentityPattern, in pool: PoolName? = nil) {
        self.pool = pool
        patternInPool = pattern
    }

    package init(namespace: IdentityPattern.NameComponent, name: IdentityPattern.NameComponent) {
        self.init(IdentityPattern(namespace: namespace, name: name))
    }

    /// Creates the pattern that matches only `name`.
    package init(_ name: PeerName) {
        self.init(
            IdentityPattern(
                namespace: .exactly(name.nameInPool.namespace), name: .exactly(name.nameInPool.name)),
            in: name.pool)
    }

    /// Parses exactly the form that `description` produces.
    package init?(written text: String) {
        let parts: [Substring] = text.split(separator: "/", omittingEmptySubsequences: false)
        let pool: PoolName? = parts.count == 3 ? PoolName(parsing: String(parts[0])) : nil
        guard parts.count == (pool == nil ? 2 : 3),
            let pattern = try? IdentityPattern(
                parsing: parts.suffix(2).joined(separator: "/"), namespace: "", trustDomain: nil)
        else { return nil }
        self.init(pattern, in: pool)
    }

    /// The pattern `*/*`.
    package static let anyone: PeerPattern = PeerPattern(IdentityPattern.everything)

    /// The pattern if it is about the local domain; otherwise nil.
    package var local: IdentityPattern? { pool == nil ? patternInPool : nil }

    /// The only name that the pattern matches; nil if the pattern has a wildcard.
    package var exactName: PeerName? {
        guard case .exactly(let namespace) = patternInPool.namespace,
            case .exactly(let name) = patternInPool.name
        else { return nil }
        return (try? WorkloadName(namespace: namespace, name: name)).map { PeerName($0, in: pool) }
    }

    package func matches(_ peer: PeerName) -> Bool {
        pool == peer.pool && patternInPool.matches(peer.nameInPool)
    }

    package func matches(_ workload: WorkloadName) -> Bool { pool == nil && patternInPool.matches(workload) }

    /// Matches as a deny rule or a lock does, for which `*/*` also covers every other pool.
    package func matchesForDenial(_ peer: PeerName) -> Bool { self == .anyone || matches(peer) }

    /// Returns the local pattern if this pattern spells out the pool `own`, and otherwise the pattern itself.
    package func resolved(inPool own: PoolName?) -> PeerPattern {
        pool == own ? PeerPattern(patternInPool) : self
    }

    package var description: String { pool.map { "\($0)/\(patternInPool)" } ?? patternInPool.description }

    package static func == (left: PeerPattern, right: IdentityPattern) -> Bool {
        left.pool == nil && left.patternInPool == right
    }
}

extension WorkloadName {
    /// Whether a workload of this name may take part in calls between pools. mesh's own workloads and the name of outside clients
    /// have special rights, which end at the pool.
    package var mayCrossPools: Bool { namespace != "mesh" && namespace != "outside" }
}
