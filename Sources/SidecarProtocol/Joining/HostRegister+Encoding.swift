// The register as the issuer keeps it on its disk: `[1, [[name, key, [pattern…], joined, may operate, may manage]…]]`,
// where the last two are left out if they are false. Its invitations are another file:
// `[1, [[hash of the proof, [pattern…], end, places, [[name, key, joined, may operate, may manage]…], manages, bundle]…]]`.

import Identity
import Primitives

extension HostRegister {
    package func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(1),
            .array(
                hosts.map { host in
                    .array(
                        [
                            .text(host.name), .bytes(host.key.bytes),
                            .array(host.names.map { .text($0.description) }),
                            .unsigned(UInt64(clamping: host.joined.milliseconds)),
                        ] + host.rights)
                }),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        guard case .array(let parts) = try CBOR(canonical: bytes), parts.count >= 2,
            parts[0] == .unsigned(1), case .array(let items) = parts[1],
            items.count <= Limits.registeredHostsMaximum
        else { throw .unexpected(field: "register of hosts") }
        var hosts: [Host] = []
        for item in items { hosts.append(try Host(item)) }
        self.init(hosts: hosts)
    }

    // MARK: Invitations

    /// Nil where there are none.
    ///
    /// - Parameter boot: what the kernel calls the one that runs now.
    package func invitations(in boot: String, at now: Now) -> [UInt8]? {
        guard !invitations.isEmpty else { return nil }
        let items = invitations.sorted { $0.key.lexicographicallyPrecedes($1.key) }.map { proof, invitation in
            CBOR.array([
                .bytes(proof), .array(invitation.names.map { .text($0.description) }),
                InvitationEnd(invitation.until, in: boot, at: now).item,
                .unsigned(UInt64(invitation.places)),
                .array(
                    invitation.guests.map { guest in
                        .array(
                            [
                                .text(guest.name), .bytes(guest.key.bytes),
                                .unsigned(UInt64(clamping: guest.joined.milliseconds)),
                            ] + guest.rights)
                    }),
                .bool(invitation.manages), .bytes(invitation.bundle),
            ])
        }
        return CBOR.array([.unsigned(1), .array(items)]).encoded()
    }

    /// Takes over what an earlier issuer has left.
    package mutating func take(
        invitations bytes: [UInt8], in boot: String, at now: Now
    ) throws(CBORError) {
        guard case .array(let parts) = try CBOR(canonical: bytes), parts.count >= 2,
            parts[0] == .unsigned(1), case .array(let items) = parts[1],
            items.count <= Limits.invitationsMaximum
        else { throw .unexpected(field: "invitations") }
        var found: [[UInt8]: Invitation] = [:]
        for item in items {
            guard case .array(let fields) = item, fields.count >= 5, case .bytes(let proof) = fields[0],
                proof.count == 32, case .array(let patterns) = fields[1],
                case .unsigned(let places) = fields[3], case .array(let guests) = fields[4],
                (1...UInt64(Limits.invitationHostsMaximum)).contains(places), guests.count <= places
            else { throw .unexpected(field: "invitation") }
            var invitation = Invitation(
                names: try IdentityPattern.list(patterns),
                until: try InvitationEnd(fields[2]).time(in: boot, at: now), places: Int(places))
            if fields.count > 6, case .bytes(let bundle) = fields[6] {
                (invitation.manages, invitation.bundle) = (fields[5] == .bool(true), bundle)
            }
            for guest in guests {
                guard case .array(let parts) = guest, parts.count >= 3 else {
                    throw .unexpected(field: "guest")
                }
                let item = CBOR.array([parts[0], parts[1], fields[1], parts[2]] + parts.dropFirst(3))
                invitation.guests.append(try Host(item))
            }
            found[proof] = invitation
        }
        invitations = found
    }
}

extension HostRegister.Host {
    fileprivate var rights: [CBOR] {
        mayManage ? [.bool(true), .bool(true)] : mayOperate ? [.bool(true)] : []
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 4, case .text(let name) = parts[0],
            WorkloadName.isLabel(name), case .bytes(let bytes) = parts[1],
            let key = SigningPublicKey(bytes), case .array(let patterns) = parts[2],
            case .unsigned(let joined) = parts[3], joined <= Limits.wallTimeMaximum
        else { throw .unexpected(field: "host") }
        self.init(
            name: name, key: key, names: try IdentityPattern.list(patterns),
            joined: WallTime(milliseconds: Int64(joined)))
        mayOperate = parts.count > 4 && parts[4] == .bool(true)
        mayManage = parts.count > 5 && parts[5] == .bool(true)
    }
}

extension IdentityPattern {
    /// As issuers' certificates have them.
    static func list(_ items: [CBOR]) throws(CBORError) -> [IdentityPattern] {
        guard items.count <= Limits.certificateListMaximum else { throw .unexpected(field: "names") }
        var patterns: [IdentityPattern] = []
        for item in items {
            guard case .text(let text) = item,
                let pattern = try? IdentityPattern(parsing: text, namespace: "default", trustDomain: nil)
            else { throw .unexpected(field: "names") }
            patterns.append(pattern)
        }
        return patterns
    }
}
