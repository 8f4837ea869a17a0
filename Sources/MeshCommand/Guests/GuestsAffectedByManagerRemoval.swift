// Handles guests when a manager is removed. A guest is a container that has joined the domain with a guest token, and a manager
// is a host that may invite and remove hosts.
//
// Theory of operation
//
//   The removed manager held the secrets of the guest tokens that it created, so the policy revokes those tokens unless the user
//   chooses to keep them. Kept tokens are listed in the signed statement that retires the manager's root key.
//
//   That root key has also signed certificates for guests that joined with other tokens. Once the policy revokes the removed
//   manager, those guests renew their certificates at another manager. The removal waits for the renewals before it retires the
//   root key. The keys of guests that haven't renewed stay valid only with `--keep-guests`, because someone who stole the manager
//   could have connected such a guest.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct GuestsAffectedByManagerRemoval {
    private let host: String
    private let keeps: Bool
    private let isStranding: Bool
    private let paths: MeshPaths
    private let tokens: [SharedGuestToken]
    /// The guest tokens that the removed host created, and that joined containers may still be using.
    private let own: [SharedGuestToken]
    /// The guest tokens that other lost manager hosts created. Containers that joined with these tokens can't verify that a new
    /// manager has taken over.
    private let stranded: [SharedGuestToken]
    private let guests: [KnownGuest]
    private let roots: [[UInt8]]
    /// The joined containers that haven't renewed their certificate in time. Their token stays valid, but their certificate is
    /// still signed by the root key that is being retired.
    private var late: [KnownGuest] = []

    private static let renewalTimeout: Int = 10_000
    /// The maximum number of joined containers whose keys stay valid after the host's removal. The keys' IDs are stored in the
    /// trust bundle, where they share limited space with the IDs that earlier removals kept valid.
    private static let keptGuestsMaximum: Int = 64

    init(_ removal: HostRemovalProcedure, keeps: Bool, _ paths: MeshPaths) throws(CommandError) {
        (host, self.keeps, self.paths, roots) = (removal.host.name, keeps, paths, removal.managerRoots)
        let (revoked, now): (Set<[UInt8]>, WallTime) = (
            StoredPolicyReader.revokedKeyIDs(paths), KeyFiles.nowInWholeSeconds()
        )
        tokens = try GuestTokenStore.savedTokens(paths).filter {
            [.active, .expired].contains($0.state(in: removal.roster, isRevoked: revoked.contains, at: now))
                && $0.mayHaveValidGuestCertificates(at: now)
        }
        own = tokens.filter { [roots] in roots.contains($0.signer) }
        guests = (roots.isEmpty ? [] : GuestInstance.knownGuests(paths, includingStranded: true)).filter {
            !revoked.contains($0.tokenID)
        }
        isStranding = removal.strandsGuests
        stranded = isStranding ? tokens.filter { [roots] in !roots.contains($0.signer) } : []
        guard !keeps || !isStranding else {
            throw CommandError(
                "guests cannot verify a takeover by a host that is no standby, so their tokens cannot be kept; nothing has changed",
                fix: "omit --keep-guests, and then give all guests new tokens: mesh invite --guests")
        }
        guard !keeps || own.count <= removal.keptIDCapacity else {
            throw CommandError(
                "\(host) has \(own.count) guest tokens, but its removal can keep only \(removal.keptIDCapacity); nothing has changed",
                fix: "cancel the tokens that aren't needed: see mesh invite --list")
        }
    }

    /// The IDs of the guest tokens that the domain's policy must revoke when the host is removed.
    var revokedIDs: [[UInt8]] { keeps ? [] : (own + stranded).map(\.terms.id) }

    /// The joined containers whose certificate the removed host signed, and whose token that host never shared with the other hosts.
    private var guestsOfUnsharedTokens: [KnownGuest] {
        guests.filter { guest in
            roots.contains(guest.rootKeyID) && !tokens.contains { $0.terms.id == guest.tokenID }
        }
    }

    /// Lists the guests that the removal will disconnect, and asks for confirmation on a terminal.
    func confirmDisconnectingGuests(isConfirmed: Bool) throws(CommandError) {
        guard !keeps, !revokedIDs.isEmpty || !guestsOfUnsharedTokens.isEmpty else { return }
        let ids: [[UInt8]] = revokedIDs + Set(guestsOfUnsharedTokens.map(\.tokenID))
        let parts: [String] = ids.map { id in
            let users: [KnownGuest] = guests.filter { $0.tokenID == id }
            let list: String =
                users.isEmpty ? "no guest is connected" : GuestTokenChecks.nameList(users, limit: 50)
            return "\(SharedGuestToken.abbreviatedTokenID(id)) (\(list))"
        }
        let (cause, advice): (String, String) =
            isStranding
            ? ("this takeover ends all guest tokens", "guests can verify only the takeover of a standby")
            : (
                "removing \(host) ends the guest tokens that it created",
                "if \(host) wasn't stolen, --keep-guests keeps them"
            )
        try ConfirmationPrompt.ask(
            "\(cause), and cuts their guests' connections: \(parts.joined(separator: ", ")); \(advice)",
            isConfirmed: isConfirmed)
    }

    /// Waits up to 10 seconds for the containers that stay in the domain to get new certificates from other manager hosts. Call
    /// this after the policy has revoked the host that is being removed.
    mutating func waitForGuestCertificateRenewals() {
        let staying: Set<[UInt8]> = Set(tokens.map(\.terms.id)).subtracting(revokedIDs)
        let ownIDs: Set<[UInt8]> = Set(own.map(\.terms.id))
        func needsRenewal(_ guest: KnownGuest) -> Bool {
            // A host on an earlier release doesn't report which root key signed a container's certificate. In that case, assume
            // that the host that created the container's token also signed the certificate, as is usual.
            staying.contains(guest.tokenID)
                && (guest.rootKeyID.isEmpty
                    ? ownIDs.contains(guest.tokenID) : roots.contains(guest.rootKeyID))
        }
        var pending: [[UInt8]: KnownGuest] = [:]
        var seen: [KnownGuest] = guests
        var hasWarned: Bool = false
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + Self.renewalTimeout
        while true {
            // Keep waiting for a container that is missing from `seen`, because a container is briefly unlisted while it moves to
            // another host. Only a new certificate or the timeout ends the wait for it.
            for guest in seen { pending[guest.issuerKeyID] = needsRenewal(guest) ? guest : nil }
            guard pending.values.contains(where: \.renewsAnywhere),
                MonotonicTime.millisecondsExcludingSuspend() < deadline
            else {
                break
            }
            if !hasWarned,
                MonotonicTime.millisecondsExcludingSuspend() > deadline - Self.renewalTimeout + 2_000
            {
                hasWarned = true
                UserNotices.send(
                    "waiting up to 10 s for containers to replace the certificates that the removed host issued to them\n"
                )
            }
            seen = GuestInstance.knownGuests(paths, includingStranded: true)
            // The sleep paces this loop. It also gives the sidecars of a container that has just renewed its certificate time to
            // present the new one to their peers.
            usleep(500_000)
        }
        late = pending.values.sorted { $0.name < $1.name }
    }

    /// Returns the IDs of the guest tokens and containers' keys that stay valid after the host is removed. The IDs are listed in
    /// the signed statement that retires the host's root key.
    func tokenAndKeyIDsToKeepValid(limit room: Int) -> [[UInt8]] {
        guard keeps else { return [] }
        let keys: [[UInt8]] = (late + guestsOfUnsharedTokens).prefix(Self.keptGuestsMaximum).map(
            \.issuerKeyID)
        return Array((own.map(\.termsID) + keys).prefix(room))
    }

    /// The removed host's guest tokens as JSON for the command's output, each with the containers that joined with it. Nil if
    /// there are none.
    var json: JSON? {
        guard !own.isEmpty else { return nil }
        return .list(
            own.map { token in
                .object([
                    "id": .text(token.terms.id.hex), "kept": .bool(keeps),
                    "guests": .list(guests.filter { $0.tokenID == token.terms.id }.map { .text($0.name) }),
                ])
            })
    }

    /// Returns notes that tell the user what happened to the joined containers and their tokens. Call this after the removed
    /// host's root key has been retired.
    func outcomeNotes() throws(CommandError) -> [String] {
        guard !tokens.isEmpty || !guests.isEmpty, let roster = try StoredTrustState(paths)?.bundle.roster
        else {
            return []
        }
        func shortIDList(_ tokens: [SharedGuestToken]) -> String {
            tokens.map(\.shortID).joined(separator: ", ")
        }
        var notes: [String] = []
        if !own.isEmpty || !stranded.isEmpty {
            notes.append(
                keeps
                    ? "containers can still connect to the mesh with the join tokens that the removed host "
                        + "created (IDs: \(shortIDList(own)))"
                    : "its guest tokens have ended: \(shortIDList(own + stranded)); give their guests new tokens: mesh invite --guests"
            )
        }
        let cut: [KnownGuest] = late.filter { guest in
            roster.isRootRemoved(guest.rootKeyID)
                && !roster.isKeyKeptValid(guest.issuerKeyID, afterRemovalOfRoot: guest.rootKeyID)
        }
        if case let renewing = cut.filter(\.renewsAnywhere), !renewing.isEmpty {
            notes.append(
                "cut off until another manager renews the certificate: \(GuestTokenChecks.nameList(renewing, limit: 50))"
            )
        }
        if case let bound = late.filter({ !$0.renewsAnywhere }) + (keeps ? guestsOfUnsharedTokens : []),
            !bound.isEmpty
        {
            notes.append(
                "only \(host) could renew the certificates of \(GuestTokenChecks.nameList(bound, limit: 50)), because of an "
                    + "earlier release; put a new token into their secret file today")
        }
        let forgotten: [SharedGuestToken] = tokens.filter {
            !own.contains($0)
                && $0.state(in: roster, isRevoked: { _ in false }, at: KeyFiles.nowInWholeSeconds()) == .ended
        }
        if !forgotten.isEmpty {
            notes.append(
                "the trust bundle no longer has room for the guest tokens of managers that were removed earlier: "
                    + "\(shortIDList(forgotten)); replace them today, as mesh check says")
        }
        return notes
    }
}
