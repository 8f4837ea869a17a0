// The on-disk format of the issuer's host register: `[1, [[name, key, [pattern…], joined, may operate, may manage]…]]`. The last
// two fields are omitted if false. Invitations are stored in a separate file:
// `[1, [[hash of the proof, [pattern…], end, places, [[name, key, joined, may operate, may manage]…], manages, bundle]…]]`.

import Identity
import Primitives

extension HostRegistry {
    package func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(1),
            .array(
                hosts.map { host in
                    .array(
                        [
                            .text(host.name), .bytes(host.key.bytes),
                            .texts(host.names.map(\.description)),
                            host.joined.item,
                        ] + host.encodedRights)
                }),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (schema, fields) = try CBORFields.decodeMessage(bytes, of: "register of hosts")
        try fields.require(schema == 1)
        self.init(hosts: try fields.array(0, atMost: Limits.registeredHostsMaximum).map(RegisteredHost.init))
    }

    // MARK: Invitations

    /// Returns the encoded invitations file, or nil if there are no invitations.
    ///
    /// - Parameter boot: the kernel's ID of the current boot.
    package func encodedInvitations(bootID boot: String, at now: Now) -> [UInt8]? {
        guard !invitations.isEmpty else { return nil }
        let items = invitations.sorted { $0.key.lexicographicallyPrecedes($1.key) }.map { proof, invitation in
            CBOR.array([
                .bytes(proof), .texts(invitation.names.map(\.description)),
                InvitationExpiry(invitation.until, in: boot, at: now).item,
                .unsigned(UInt64(invitation.places)),
                .array(
                    invitation.joined.map { host in
                        .array(
                            [
                                .text(host.name), .bytes(host.key.bytes),
                                host.joined.item,
                            ] + host.encodedRights)
                    }),
                .bool(invitation.manages), .bytes(invitation.bundle),
            ])
        }
        return CBOR.array([.unsigned(1), .array(items)]).encoded()
    }

    /// Loads the invitations that an earlier issuer process saved.
    package mutating func loadInvitations(
        _ bytes: [UInt8], bootID boot: String, at now: Now
    ) throws(CBORError) {
        let (schema, file) = try CBORFields.decodeMessage(bytes, of: "invitations")
        try file.require(schema == 1)
        var found: [[UInt8]: Invitation] = [:]
        for item in try file.array(0, atMost: Limits.invitationsMaximum) {
            let fields = try CBORFields(array: item, of: "invitation", atLeast: 5)
            var invitation = try Invitation(
                names: fields.identityPatterns(1),
                until: InvitationExpiry(fields.item(2)).monotonicTime(bootID: boot, at: now),
                places: Int(fields.unsigned(3, in: 1...UInt64(Limits.invitationHostsMaximum))))
            if let bundle = fields[6]?.asBytes {
                invitation.manages = fields.isTrue(5)
                invitation.bundle = bundle
            }
            for host in try fields.array(4, atMost: invitation.places) {
                // The file stores the allowed workload names once per invitation, not for each host that joined with the
                // invitation. Insert those name patterns into the host's fields before decoding the host.
                var parts = try CBORFields(array: host, of: "host", atLeast: 3).elements
                parts.insert(try fields.item(1), at: 2)
                invitation.joined.append(try RegisteredHost(.array(parts)))
            }
            found[try fields.bytes(0, count: 32)] = invitation
        }
        invitations = found
    }
}

extension HostRegistry.RegisteredHost {
    fileprivate var encodedRights: [CBOR] {
        mayManage ? [.bool(true), .bool(true)] : mayOperate ? [.bool(true)] : []
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "host", atLeast: 4)
        try self.init(
            name: fields.text(0), key: fields.bytes(1, as: SigningPublicKey.init),
            names: fields.identityPatterns(2),
            joined: fields.wallTime(3))
        try fields.require(WorkloadName.isDNSLabel(name))
        mayOperate = fields.isTrue(4)
        mayManage = fields.isTrue(5)
    }
}

extension CBORFields {
    /// Decodes the workload patterns that a host may issue certificates for. Throws if there are more than fit in a certificate.
    func identityPatterns(_ key: UInt64) throws(CBORError) -> [IdentityPattern] {
        try require(array(key).count <= Limits.certificateListMaximum, "names")
        return try texts(key, "names") {
            try IdentityPattern(parsing: $0, namespace: "default", trustDomain: nil)
        }
    }
}
