// The root certificates of a domain, derived from its founding roots and the manager statements that this host has received.
//
// Theory of operation
//
//   A statement is valid if its signer is a founding root, or was admitted by a valid statement. The statements of a removed root
//   stay valid only if its removal lists them. So a removal also undoes what the removed root did unnoticed: a root that a thief
//   has added is removed with the stolen one. Hosts offer each other all valid statements, and so converge on the same set
//   regardless of the order of arrival.
//
//   The exception is managers that remove each other. The first removal that a host receives wins on that host, because a removed
//   root can't counter it. Each side keeps a manager.
//
//   A takeover isn't signed by any root that the domain trusts. Each host decides for itself whether to accept one.
//
//   The roster has to fit into a trust bundle and into a handshake. Once it is full, the earliest removed root is forgotten, with
//   the keys that it still certified. Hosts replace their certificates before that (`mayDropRemovedRootSoon`).

import Primitives

package struct ManagerRoster: Hashable, Sendable {
    /// The roots that are trusted without an admission statement: the domain's first root, and its successor in a root rotation.
    package private(set) var founding: [Certificate]
    /// The valid statements, in the order in which this host accepted them.
    package private(set) var statements: [ManagerStatement] = []
    /// The key ids of the roots that were permanently dropped from the roster, newest last.
    private var forgotten: [[UInt8]] = []

    package init(founding: [Certificate]) { self.founding = founding }

    // MARK: Derived state

    /// The admission or takeover statement of each current manager.
    package var managers: [ManagerStatement] {
        ManagerRoster.firstPerSubject(statements.filter { $0.admitsRoot && !isRootRemoved($0.subject) })
    }

    /// The standby statement of each host that may take over as manager.
    package var standbys: [ManagerStatement] {
        ManagerRoster.firstPerSubject(
            statements.filter {
                $0.kind == .standby && !isRootRemoved($0.subject) && !isRootActive($0.subject)
            })
    }

    package var removals: [ManagerStatement] {
        ManagerRoster.firstPerSubject(statements.filter { $0.kind == .removal })
    }

    /// Whether the root of this key id may sign.
    package func isRootActive(_ root: [UInt8]) -> Bool {
        rootCertificate(withKeyID: root) != nil && !isRootRemoved(root)
    }

    package func isRootRemoved(_ root: [UInt8]) -> Bool {
        statements.contains { $0.kind == .removal && $0.subject == root }
    }

    /// Whether a removed root still certifies this key.
    package func isKeyStillCertified(_ key: [UInt8], byRemovedRoot root: [UInt8]) -> Bool {
        statements.contains { $0.kind == .removal && $0.subject == root && $0.kept.contains(key) }
    }

    /// Returns whether the root was removed and may soon be dropped from the roster, which two more replacements of managers
    /// could fill.
    package func mayDropRemovedRootSoon(_ root: [UInt8]) -> Bool {
        guard isRootRemoved(root) else { return false }
        // Replacing a manager adds a removal, an admission, and possibly a standby statement.
        let largest: Int = statements.map(\.encoded.count).max() ?? 0
        let admission: Int = statements.first(where: \.admitsRoot)?.encoded.count ?? largest
        return encodedSize + 2 * (largest + 2 * admission) > Limits.managerRosterBytesMaximum
    }

    /// Returns whether the root was admitted after the roster's last removal. Guests of the removed manager may not know such a
    /// root yet.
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

    private static func firstPerSubject(_ statements: [ManagerStatement]) -> [ManagerStatement] {
        var seen: Set<[UInt8]> = []
        return statements.filter { seen.insert($0.subject).inserted }
    }

    // MARK: Changes

    /// Accepts every offered statement that is valid, regardless of the order in which they are offered.
    ///
    /// - Parameter accepts: returns whether this host accepts a takeover, given the roster at that point.
    /// - Returns: the number of accepted statements.
    @discardableResult
    package mutating func acceptValidStatements(
        _ offered: [ManagerStatement],
        acceptsTakeover accepts: (ManagerStatement, ManagerRoster) -> Bool = { _, _ in false }
    ) -> Int {
        var left = offered
        while true {
            let count = left.count
            left = left.filter { !acceptIfValid($0, accepts) }
            if left.count == count { return offered.count - count }
        }
    }

    private mutating func acceptIfValid(
        _ statement: ManagerStatement, _ accepts: (ManagerStatement, ManagerRoster) -> Bool
    ) -> Bool {
        guard !statements.contains(where: { $0.id == statement.id }), !forgotten.contains(statement.subject),
            statement.root.trustDomain == roots.first?.trustDomain
        else { return false }
        switch statement.kind {
        case .takeover:
            guard statement.signer == statement.subject, statement.isSigned(by: statement.root.signingKey),
                isPreservedByRemoval(statement)
                    || !isRootRemoved(statement.subject) && accepts(statement, self)
            else { return false }
        case .admission, .standby, .removal:
            guard let signer = rootCertificate(withKeyID: statement.signer), !isVoid(statement),
                statement.kind != .removal || statement.signer != statement.subject,
                statement.isSigned(by: signer.signingKey)
            else { return false }
        }
        var next = self
        next.statements.append(statement)
        if statement.kind == .removal { next.dropUnanchoredStatements() }
        guard next.statements.last?.id == statement.id, next.trimToSizeLimit() else { return false }
        self = next
        return true
    }

    /// Returns whether the statement is void, because its signer was removed and the removal doesn't list it.
    private func isVoid(_ statement: ManagerStatement) -> Bool {
        statements.contains {
            $0.kind == .removal && $0.subject == statement.signer && !$0.kept.contains(statement.id)
        }
    }

    /// Whether a manager has vouched for the statement by listing it in the removal of its signer.
    private func isPreservedByRemoval(_ statement: ManagerStatement) -> Bool {
        isRootRemoved(statement.signer) && !isVoid(statement)
    }

    /// Drops the statements that don't chain back to a founding root or a takeover, so that roots that admit each other are
    /// dropped together.
    private mutating func dropUnanchoredStatements() {
        var members = Set(founding.map(\.signingKey.keyID) + forgotten)
        var standing: Set<[UInt8]> = []
        while let next = statements.first(where: {
            !standing.contains($0.id) && ($0.kind == .takeover || members.contains($0.signer)) && !isVoid($0)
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
            dropRootPermanently(oldest.subject)
        }
        return true
    }

    private mutating func dropRootPermanently(_ root: [UInt8]) {
        statements.removeAll { $0.subject == root }
        founding.removeAll { $0.signingKey.keyID == root }
        forgotten = (forgotten + [root]).suffix(Limits.managerForgottenMaximum)
    }

    /// Replaces the founding roots, as one stage of a root rotation. Managers that an outgoing root has admitted remain.
    mutating func replaceFoundingRoots(with roots: [Certificate]) {
        for root in founding where !statements.isEmpty && !roots.contains(root) {
            dropRootPermanently(root.signingKey.keyID)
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
        statements = try lists[1].map(ManagerStatement.init(canonical:))
        forgotten = lists[2]
    }
}

extension Limits {
    /// Invited hosts become managers or standbys until the domain has this many of both together, including its first host.
    package static let managersByInvitation = 5
    /// The maximum number of managers that `mesh hosts promote` allows. Earlier releases read at most eight roots, and one is
    /// reserved for a root rotation.
    package static let managersMaximum = 7
    /// The maximum number of managers and standbys in a roster. It exceeds `managersMaximum`, because partitioned managers may
    /// each admit some.
    package static let managerRootsMaximum = 14
    package static let managerRosterBytesMaximum = 5_800
    package static let managerForgottenMaximum = 64
    /// The maximum number of manager statements that are read from one neighbour.
    package static let managerStatementsMaximum = 64
}
