// The roots of a domain, as they follow from its first roots and from the statements that a host has heard.
//
// Theory of operation
//
//   A statement stands if its signer is a first root, or was admitted by a statement that stands. The statements of a
//   removed root stand only if its removal lists them. So a removal also undoes what the removed root did unheard: a
//   root that a thief has added ends with the stolen one. Hosts offer each other all statements that stand, and so come
//   to the same set in whatever order they hear them.
//
//   The exception is managers that remove each other. The first removal that a host hears stands there, since a removed
//   root can't answer it. Each side keeps a manager.
//
//   A takeover is signed by nobody whom the domain trusts. Each host decides by itself whether it accepts one.
//
//   The roster has to fit into a bundle and into a handshake. Once it is full, the root that was removed first is
//   forgotten, with the keys that it still certified. Hosts replace their certificates before that (`forgetsSoon`).

import Primitives

package struct ManagerRoster: Hashable, Sendable {
    /// Roots that need no statement: the domain's first one, and its successor in a rotation.
    package private(set) var founding: [Certificate]
    /// In the order in which this host took them.
    package private(set) var statements: [ManagerStatement] = []
    /// Key ids of roots that have left permanently, the newest last.
    private var forgotten: [[UInt8]] = []

    package init(founding: [Certificate]) { self.founding = founding }

    // MARK: Derived state

    /// A statement for each host that is a manager now.
    package var managers: [ManagerStatement] {
        ManagerRoster.firstOfEach(statements.filter { $0.admits && !isRemoved($0.subject) })
    }

    /// A statement for each host that may take over.
    package var standbys: [ManagerStatement] {
        ManagerRoster.firstOfEach(
            statements.filter { $0.kind == .standby && !isRemoved($0.subject) && !isActive($0.subject) })
    }

    package var removals: [ManagerStatement] {
        ManagerRoster.firstOfEach(statements.filter { $0.kind == .removal })
    }

    /// Whether the root of this key id may sign.
    package func isActive(_ root: [UInt8]) -> Bool { member(root) != nil && !isRemoved(root) }

    package func isRemoved(_ root: [UInt8]) -> Bool {
        statements.contains { $0.kind == .removal && $0.subject == root }
    }

    /// Whether a removed root still certifies this key.
    package func keeps(_ key: [UInt8], of root: [UInt8]) -> Bool {
        statements.contains { $0.kind == .removal && $0.subject == root && $0.kept.contains(key) }
    }

    /// Whether the root was removed, and two more replacements of managers could make the roster forget it.
    package func forgetsSoon(_ root: [UInt8]) -> Bool {
        guard isRemoved(root) else { return false }
        // A replacement adds a removal, an admission, and possibly a statement about a standby.
        let largest: Int = statements.map(\.encoded.count).max() ?? 0
        let admission: Int = statements.first(where: \.admits)?.encoded.count ?? largest
        return encodedSize + 2 * (largest + 2 * admission) > Limits.managerRosterBytesMaximum
    }

    /// Whether the root was admitted after the last removal. Guests that were attached to the lost manager may not know it yet.
    package func isNewcomer(_ root: [UInt8]) -> Bool {
        guard let removal = statements.lastIndex(where: { $0.kind == .removal }),
            let admission = statements.firstIndex(where: { $0.admits && $0.subject == root })
        else { return false }
        return admission > removal
    }

    private var encodedSize: Int { statements.reduce(0) { $0 + $1.encoded.count + 3 } }

    /// The active roots, and then the removed ones, the last removal first.
    var roots: [Certificate] {
        var active = founding.filter { !isRemoved($0.signingKey.keyID) }
        for manager in managers where !active.contains(where: { $0.signingKey == manager.root.signingKey }) {
            active.append(manager.root)
        }
        return active + removals.reversed().compactMap { member($0.subject) }
    }

    private func member(_ root: [UInt8]) -> Certificate? {
        statements.first { $0.admits && $0.subject == root }?.root
            ?? founding.first { $0.signingKey.keyID == root }
    }

    private static func firstOfEach(_ statements: [ManagerStatement]) -> [ManagerStatement] {
        var seen: Set<[UInt8]> = []
        return statements.filter { seen.insert($0.subject).inserted }
    }

    // MARK: Changes

    /// Takes all statements that can stand, in any order.
    ///
    /// - Parameter accepts: whether this host accepts a takeover, given the roster as it is by then.
    /// - Returns: how many were taken.
    @discardableResult
    package mutating func take(
        _ offered: [ManagerStatement], accepts: (ManagerStatement, ManagerRoster) -> Bool = { _, _ in false }
    ) -> Int {
        var left = offered
        while true {
            let count = left.count
            left = left.filter { !take(one: $0, accepts) }
            if left.count == count { return offered.count - count }
        }
    }

    private mutating func take(
        one statement: ManagerStatement, _ accepts: (ManagerStatement, ManagerRoster) -> Bool
    ) -> Bool {
        guard !statements.contains(where: { $0.id == statement.id }), !forgotten.contains(statement.subject),
            statement.root.trustDomain == roots.first?.trustDomain
        else { return false }
        switch statement.kind {
        case .takeover:
            guard statement.signer == statement.subject, statement.isSigned(by: statement.root.signingKey),
                isListed(statement) || !isRemoved(statement.subject) && accepts(statement, self)
            else { return false }
        case .admission, .standby, .removal:
            guard let signer = member(statement.signer), !isVoid(statement),
                statement.kind != .removal || statement.signer != statement.subject,
                statement.isSigned(by: signer.signingKey)
            else { return false }
        }
        var next = self
        next.statements.append(statement)
        if statement.kind == .removal { next.dropWhatFalls() }
        guard next.statements.last?.id == statement.id, next.makeRoom() else { return false }
        self = next
        return true
    }

    /// Whether the removal of the statement's signer doesn't list it.
    private func isVoid(_ statement: ManagerStatement) -> Bool {
        statements.contains {
            $0.kind == .removal && $0.subject == statement.signer && !$0.kept.contains(statement.id)
        }
    }

    /// Whether a manager has vouched for the statement by listing it in the removal of its signer.
    private func isListed(_ statement: ManagerStatement) -> Bool {
        isRemoved(statement.signer) && !isVoid(statement)
    }

    /// Keeps the statements that can be reached from the first roots, so that roots which admit each other fall together.
    private mutating func dropWhatFalls() {
        var members = Set(founding.map(\.signingKey.keyID) + forgotten)
        var standing: Set<[UInt8]> = []
        while let next = statements.first(where: {
            !standing.contains($0.id) && ($0.kind == .takeover || members.contains($0.signer)) && !isVoid($0)
        }) {
            standing.insert(next.id)
            if next.admits { members.insert(next.subject) }
        }
        statements.removeAll { !standing.contains($0.id) }
    }

    /// - Returns: false where the last statement has no room.
    private mutating func makeRoom() -> Bool {
        guard let last = statements.last,
            last.kind == .removal || managers.count + standbys.count <= Limits.managerRootsMaximum
        else { return false }
        while encodedSize > Limits.managerRosterBytesMaximum {
            guard let oldest = removals.first(where: { $0.subject != last.subject }) else { return false }
            forget(oldest.subject)
        }
        return true
    }

    private mutating func forget(_ root: [UInt8]) {
        statements.removeAll { $0.subject == root }
        founding.removeAll { $0.signingKey.keyID == root }
        forgotten = (forgotten + [root]).suffix(Limits.managerForgottenMaximum)
    }

    /// A stage of a rotation. Managers that a leaving root has admitted stay.
    mutating func found(on roots: [Certificate]) {
        for root in founding where !statements.isEmpty && !roots.contains(root) {
            forget(root.signingKey.keyID)
        }
        founding = roots
    }
}

// MARK: - Encoding

extension ManagerRoster {
    /// `[[first root…], [statement…], [forgotten key id…]]`; nil where the roots alone say it all.
    var item: CBOR? {
        guard !statements.isEmpty || !forgotten.isEmpty else { return nil }
        let lists = [founding.map(\.encoded), statements.map(\.encoded), forgotten]
        return .array(lists.map { .byteStrings($0) })
    }

    /// A bundle is trusted because of where it was found, so no signature is checked again.
    init(_ item: CBOR) throws(CertificateError) {
        let lists = item.asArray?.prefix(3).compactMap { $0.asArray?.compactMap(\.asBytes) }
        guard let lists, lists.count == 3 else { throw .invalid(field: "managers") }
        founding = try lists[0].map(Certificate.init(canonical:))
        statements = try lists[1].map(ManagerStatement.init(canonical:))
        forgotten = lists[2]
    }
}

extension Limits {
    /// Hosts that become managers by an invitation, and hosts that may take over: the first host is one of them.
    package static let managersByInvitation = 5
    /// The limit for managers made by `mesh hosts promote`. Earlier releases read eight roots, and one place stays free for a
    /// rotation.
    package static let managersMaximum = 7
    /// Managers that are partitioned from each other may each admit some.
    package static let managerRootsMaximum = 14
    package static let managerRosterBytesMaximum = 5_800
    package static let managerForgottenMaximum = 64
    /// Statements that are read of one neighbour.
    package static let managerStatementsMaximum = 64
}
