// The root certificates of a domain. They are derived from its founding roots, and from the manager statements (signed changes to
// the set of managers) that this host has received.
//
// Theory of operation
//
//   A statement is valid if its signer is a founding root, or was admitted by a valid statement. When a root is removed, the
//   statements that it signed stay valid only if the removal statement lists them. A removal thus also undoes what that root did
//   unnoticed: if a thief has used a stolen root to add another, both are removed. Hosts offer each other all valid statements,
//   and so converge on the same set regardless of the order of arrival.
//
//   Hosts don't converge if managers remove each other. On each host, the removal that arrives first wins, because a removed root
//   can't counter it. Each group of hosts keeps a manager.
//
//   A takeover statement, by which a host makes itself a manager, isn't signed by any root that the domain trusts. Each host
//   decides for itself whether to accept one.
//
//   The roster has to fit into a trust bundle and into a handshake. Once the roster is full, the root that was removed earliest
//   is dropped, along with the keys that it still certified. Hosts try to replace their certificates before that
//   (`isRemovedRootNearEviction`).

import Primitives

package struct ManagerRoster: Hashable, Sendable {
    /// The roots that are trusted without an admission statement: the domain's first root, and its successor in a root rotation.
    package private(set) var founding: [Certificate]
    /// The valid signed changes to the set of managers, in the order in which this host accepted them.
    package private(set) var statements: [ManagerChangeStatement] = []
    /// The key ids of the root certificates that were permanently dropped from this roster, with the most recently dropped last.
    private var forgotten: [[UInt8]] = []

    package init(founding: [Certificate]) { self.founding = founding }

    // MARK: Derived state

    /// For each current manager, the signed statement that made it one: an admission by a manager, or the host's own takeover.
    package var managers: [ManagerChangeStatement] {
        ManagerRoster.uniquedBySubject(statements.filter { $0.admitsRoot && !isRootRemoved($0.subject) })
    }

    /// For each standby (a host that may take over as manager), the statement that made it one.
    package var standbys: [ManagerChangeStatement] {
        ManagerRoster.uniquedBySubject(
            statements.filter {
                $0.kind == .standby && !isRootRemoved($0.subject) && !isRootActive($0.subject)
            })
    }

    package var removals: [ManagerChangeStatement] {
        ManagerRoster.uniquedBySubject(statements.filter { $0.kind == .removal })
    }

    /// Returns whether the root certificate with this key ID is known and not removed, and so may sign.
    package func isRootActive(_ root: [UInt8]) -> Bool {
        rootCertificate(withKeyID: root) != nil && !isRootRemoved(root)
    }

    package func isRootRemoved(_ root: [UInt8]) -> Bool {
        statements.contains { $0.kind == .removal && $0.subject == root }
    }

    /// Returns whether `key` stays valid although the root key `root` was removed. The signed statement that removes a root lists
    /// such keys.
    package func isKeyKeptValid(_ key: [UInt8], afterRemovalOfRoot root: [UInt8]) -> Bool {
        statements.contains { $0.kind == .removal && $0.subject == root && $0.kept.contains(key) }
    }

    /// Returns whether `root` has been removed, and may soon be dropped from the roster for lack of space. That is the case if
    /// replacing two more managers could fill the roster.
    package func isRemovedRootNearEviction(_ root: [UInt8]) -> Bool {
        guard isRootRemoved(root) else { return false }
        // Estimate the size after two more managers are replaced. Each replacement adds statements: one to remove a manager, one
        // to admit a manager, and possibly one to name a standby.
        let largest: Int = statements.map(\.encoded.count).max() ?? 0
        let admission: Int = statements.first(where: \.admitsRoot)?.encoded.count ?? largest
        return encodedSize + 2 * (largest + 2 * admission) > Limits.managerRosterBytesMaximum
    }

    /// Returns whether the root key `root` was admitted after the most recent removal of a manager. Containers that joined the
    /// domain through the removed manager may not know such a root yet.
    package func isAdmittedAfterLastRemoval(_ root: [UInt8]) -> Bool {
        guard let removal = statements.lastIndex(where: { $0.kind == .removal }),
            let admission = statements.firstIndex(where: { $0.admitsRoot && $0.subject == root })
        else { return false }
        return admission > removal
    }

    private var encodedSize: Int { statements.reduce(0) { $0 + $1.encoded.count + 3 } }

    /// The active roots, followed by the removed roots with the most recently removed first.
    var roots: [Certificate] {
        var active = founding.filter { !isRootRemoved($0.signingKey.keyID) }
        for manager in managers where !active.contains(where: { $0.signingKey == manager.root.signingKey }) {
            active.append(manager.root)
        }
        return active + removals.reversed().compactMap { rootCertificate(withKeyID: $0.subject) }
    }

    private func rootCertificate(withKeyID root: [UInt8]) -> Certificate? {
        statements.first { $0.admitsRoot && $0.subject == root }?.root
            ?? founding.first { $0.signingKey.keyID == root }
    }

    private static func uniquedBySubject(_ statements: [ManagerChangeStatement]) -> [ManagerChangeStatement] {
        var seen: Set<[UInt8]> = []
        return statements.filter { seen.insert($0.subject).inserted }
    }

    // MARK: Changes

    /// Adds every valid statement in `offered` to the roster. The statements may be in any order.
    ///
    /// - Parameter accepts: returns whether this host accepts a statement by which a host makes itself a manager (a takeover).
    ///   The closure receives the roster as updated so far.
    /// - Returns: the number of accepted statements.
    @discardableResult
    package mutating func mergeValidStatements(
        _ offered: [ManagerChangeStatement],
        acceptsTakeover accepts: (ManagerChangeStatement, ManagerRoster) -> Bool = { _, _ in false }
    ) -> Int {
        var left = offered
        while true {
            let count = left.count
            left = left.filter { !addStatementIfValid($0, accepts) }
            if left.count == count { return offered.count - count }
        }
    }

    private mutating func addStatementIfValid(
        _ statement: ManagerChangeStatement, _ accepts: (ManagerChangeStatement, ManagerRoster) -> Bool
    ) -> Bool {
        guard !statements.contains(where: { $0.id == statement.id }), !forgotten.contains(statement.subject),
            statement.root.trustDomain == roots.first?.trustDomain
        else { return false }
        switch statement.kind {
        case .takeover:
            guard statement.signer == statement.subject, statement.isSigned(by: statement.root.signingKey),
                isStillValidAfterSignerRemoval(statement)
                    || !isRootRemoved(statement.subject) && accepts(statement, self)
            else { return false }
        case .admission, .standby, .removal:
            guard let signer = rootCertificate(withKeyID: statement.signer),
                !isVoidedBySignerRemoval(statement),
                statement.kind != .removal || statement.signer != statement.subject,
                statement.isSigned(by: signer.signingKey)
            else { return false }
        }
        var next = self
        next.statements.append(statement)
        if statement.kind == .removal { next.dropStatementsWithoutTrustChain() }
        guard next.statements.last?.id == statement.id, next.trimToSizeLimit() else { return false }
        self = next
        return true
    }

    /// Returns whether `statement` is invalid because the root key that signed it was removed. A removal voids the root's
    /// statements, except for those that the removal lists as staying valid.
    private func isVoidedBySignerRemoval(_ statement: ManagerChangeStatement) -> Bool {
        statements.contains {
            $0.kind == .removal && $0.subject == statement.signer && !$0.kept.contains(statement.id)
        }
    }

    /// Returns whether the signer of `statement` was removed, but the removing manager vouched for the statement by listing it as
    /// staying valid.
    private func isStillValidAfterSignerRemoval(_ statement: ManagerChangeStatement) -> Bool {
        isRootRemoved(statement.signer) && !isVoidedBySignerRemoval(statement)
    }

    /// Drops each statement whose chain of signers doesn't lead back to a trusted start: an original root key of the domain, or a
    /// host's accepted takeover as manager. Root keys that were admitted only by each other are thus dropped together.
    private mutating func dropStatementsWithoutTrustChain() {
        var members = Set(founding.map(\.signingKey.keyID) + forgotten)
        var standing: Set<[UInt8]> = []
        while let next = statements.first(where: {
            !standing.contains($0.id) && ($0.kind == .takeover || members.contains($0.signer))
                && !isVoidedBySignerRemoval($0)
        }) {
            standing.insert(next.id)
            if next.admitsRoot { members.insert(next.subject) }
        }
        statements.removeAll { !standing.contains($0.id) }
    }

    /// Drops the oldest removed roots until the roster fits its size limit. Returns false if the newest statement still doesn't
    /// fit, or if there are too many managers and standbys.
    private mutating func trimToSizeLimit() -> Bool {
        guard let last = statements.last,
            last.kind == .removal || managers.count + standbys.count <= Limits.managerRootsMaximum
        else { return false }
        while encodedSize > Limits.managerRosterBytesMaximum {
            guard let oldest = removals.first(where: { $0.subject != last.subject }) else { return false }
            evictRootPermanently(keyID: oldest.subject)
        }
        return true
    }

    private mutating func evictRootPermanently(keyID root: [UInt8]) {
        statements.removeAll { $0.subject == root }
        founding.removeAll { $0.signingKey.keyID == root }
        forgotten = (forgotten + [root]).suffix(Limits.managerForgottenMaximum)
    }

    /// Replaces the root certificates that are trusted without an admission, as one stage of a root key rotation. Managers stay
    /// in the roster even if a replaced root admitted them.
    mutating func replaceFoundingRoots(with roots: [Certificate]) {
        for root in founding where !statements.isEmpty && !roots.contains(root) {
            evictRootPermanently(keyID: root.signingKey.keyID)
        }
        founding = roots
    }
}

// MARK: - Encoding

extension ManagerRoster {
    /// The CBOR encoding, `[[founding root…], [statement…], [forgotten key id…]]`; nil if the roster consists only of founding roots.
    var item: CBOR? {
        guard !statements.isEmpty || !forgotten.isEmpty else { return nil }
        let lists = [founding.map(\.encoded), statements.map(\.encoded), forgotten]
        return .array(lists.map { .byteStrings($0) })
    }

    /// Decodes a roster without verifying its signatures again. The enclosing trust bundle must come from a trusted source.
    init(_ item: CBOR) throws(CertificateError) {
        let lists = item.asArray?.prefix(3).compactMap { $0.asArray?.compactMap(\.asBytes) }
        guard let lists, lists.count == 3 else { throw .invalid(field: "managers") }
        founding = try lists[0].map(Certificate.init(canonical:))
        statements = try lists[1].map(ManagerChangeStatement.init(canonical:))
        forgotten = lists[2]
    }
}

extension Limits {
    /// An invited host can become a manager while the domain has fewer managers than this. A host can become a standby, which may
    /// take over as manager, while managers and standbys together are fewer than this. The domain's first host is counted.
    package static let managersByInvitation = 5
    /// The maximum number of managers that `mesh hosts promote` allows. Each manager has a root certificate. Earlier releases
    /// read at most eight root certificates, and one of the eight is reserved for a root key rotation.
    package static let managersMaximum = 7
    /// The maximum total of managers and standbys (hosts that may take over as manager) in a roster. The limit exceeds
    /// `managersMaximum`, because managers on each side of a network partition may admit more hosts.
    package static let managerRootsMaximum = 14
    package static let managerRosterBytesMaximum = 5_800
    package static let managerForgottenMaximum = 64
    /// The maximum number of signed changes to the set of managers that are retained from one neighbouring node, or passed to the
    /// issuer in one request.
    package static let managerStatementsMaximum = 64
}
