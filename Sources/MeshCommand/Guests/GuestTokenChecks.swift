import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// The part of `mesh check` that examines the tokens with which containers join the domain. Reports tokens that will stop
/// working, or that depend on a single host.
struct GuestTokenChecks {
    let bundle: TrustBundle
    let hosts: [KnownHost]
    let tokens: [SharedGuestToken]
    let guests: [KnownGuest]
    let revoked: Set<[UInt8]>
    let now: WallTime

    static func checkAllGuestTokens(_ paths: MeshPaths) -> [CheckFinding] {
        do throws(CommandError) {
            let tokens: [SharedGuestToken] = try GuestTokenStore.savedTokens(paths)
            let guests: [KnownGuest] = GuestInstance.knownGuests(paths)
            guard !tokens.isEmpty || !guests.isEmpty, let files = try StoredTrustState(paths) else {
                return []
            }
            let present: Set<String> = Set(
                (try? NodeQueryConnection.hosts(paths))?.filter(\.isHere).map(\.name) ?? [])
            let hosts: [KnownHost] = try KnownHosts.readSavedHosts(paths).values.map { saved in
                var host: KnownHost = saved
                host.isHere = present.contains(host.name)
                return host
            }
            return GuestTokenChecks(
                bundle: files.bundle, hosts: hosts.sorted { $0.name < $1.name }, tokens: tokens,
                guests: guests,
                revoked: StoredPolicyReader.revokedKeyIDs(paths), now: KeyFiles.nowInWholeSeconds()
            ).findings
        } catch { return [.error("guests", error.what, fix: error.fix)] }
    }

    var findings: [CheckFinding] {
        var review = GuestTokenDiagnoser(bundle, hosts: hosts, revoked: revoked, at: now)
        let known: Set<[UInt8]> = Set(tokens.map(\.terms.id))
        let unshared = Dictionary(grouping: guests.filter { !known.contains($0.tokenID) }, by: \.tokenID)
        let earlier: [KnownGuest] = guests.filter(\.isOfEarlierRelease)
        return tokens.compactMap { checkToken(on: $0, &review) }
            + unshared.sorted { $0.key.hex < $1.key.hex }.map { id, guests in
                .note(
                    "guests",
                    "token \(SharedGuestToken.abbreviatedTokenID(id)) of \(Self.nameList(guests)) is known only to the manager that "
                        + "created it, or is no longer valid",
                    fix: "run mesh upgrade, or " + Self.replacementAdvice(id, guests[0].names))
            }
            + (earlier.isEmpty
                ? []
                : [
                    .note(
                        "guests",
                        "an earlier release renews only at the manager and the address that created its token: "
                            + Self.nameList(earlier),
                        fix: "restart these guests with an image of this release")
                ])
    }

    private func checkToken(on token: SharedGuestToken, _ review: inout GuestTokenDiagnoser) -> CheckFinding?
    {
        let users: [KnownGuest] = guests.filter { $0.tokenID == token.terms.id }
        let subject: String = "token \(token.shortID)" + (users.isEmpty ? "" : " of \(Self.nameList(users))")
        let fix: String = Self.replacementAdvice(token.terms.id, token.terms.names)
        if review.validityState(of: token) == .ended, !users.isEmpty {
            return .error(
                "guests",
                "\(subject) ended with the root of \(token.manager), and its guests stop working within a day",
                fix: fix)
        }
        let earlier: [KnownGuest] = users.filter(\.isOfEarlierRelease)
        let isManagerAtAddress: Bool =
            token.addresses.contains { !$0.isOfHost }
            || review.hostsAdmittingGuests(atAddressesOf: token).contains { $0.name == token.manager }
        if !earlier.isEmpty, review.validityState(of: token) == .active,
            !bundle.roster.isRootActive(token.signer) || !isManagerAtAddress
                || !hosts.contains(where: { $0.name == token.manager && $0.isHere })
        {
            return .error(
                "guests",
                "only \(token.manager) can renew the certificates of \(Self.nameList(earlier)), because of an earlier release, "
                    + "and it is no longer at the address in token \(token.shortID); calls stop within a day",
                fix: "use an image of this release, or " + fix)
        }
        if let problem = review.mostUrgentProblem(of: token) {
            let text: String = "\(subject) \(token.problemDescription(problem))"
            let isHarmless: Bool =
                [.expiresSoon, .managerRemoved].contains(problem) || problem == .expired && users.isEmpty
            return isHarmless ? .note("guests", text, fix: fix) : .error("guests", text, fix: fix)
        }
        guard review.validityState(of: token) == .active else { return nil }
        return checkJoinHostRedundancy(
            of: token, subject, joinableHosts: review.hostsAdmittingGuests(atAddressesOf: token), fix: fix)
    }

    private func checkJoinHostRedundancy(
        of token: SharedGuestToken, _ subject: String, joinableHosts entrances: [KnownHost], fix: String
    )
        -> CheckFinding
    {
        let unchecked: [String] = token.addresses.filter { !$0.isOfHost }.map { "\($0.value)" }
        let names: String = entrances.map(\.name).joined(separator: ", ")
        if unchecked.isEmpty, !entrances.contains(where: \.isHere) {
            return .error(
                "guests",
                "\(subject) leads only to unreachable hosts (\(names)), so guests can't start without state",
                fix: "start one of these hosts, or " + fix)
        }
        if entrances.isEmpty {
            return .note(
                "guests",
                "\(subject) leads only to \(unchecked.joined(separator: ", ")), which no host announces as its address",
                fix: "if guests can't reach a host there, " + fix)
        }
        let managers: [KnownHost] = hosts.filter { host in
            host.sharesGuestTokens && bundle.roster.managers.contains { $0.hostKeyID == host.issuerKeyID }
        }
        if hosts.count > 1, managers.count < 2 {
            return .note(
                "guests",
                "\(subject) depends on the manager \(managers.first?.name ?? token.manager): without it, no guest can "
                    + "start without state, and the others stop within a day",
                fix: bundle.roster.managers.count > 1
                    ? "run mesh upgrade" : "add a manager: mesh hosts promote NAME")
        }
        if hosts.count > 1, entrances.count + unchecked.count < 2 {
            return .note(
                "guests",
                "\(subject) leads only to \(unchecked.first ?? names): without it, no guest can start without state",
                fix: fix)
        }
        let places: [String] = entrances.map(\.name) + unchecked.map { "\($0) (not checked)" }
        return .ok(
            "guests",
            "\(subject) is valid until \(token.terms.expires.rfc3339) at \(places.joined(separator: ", "))")
    }

    static func nameList(_ guests: [KnownGuest], limit: Int = 3) -> String {
        let rest: String = guests.count > limit ? " and \(guests.count - limit) more" : ""
        return (guests.count == 1 ? "guest " : "guests ")
            + guests.prefix(limit).map(\.name).joined(separator: ", ") + rest
    }

    static func replacementAdvice(_ id: [UInt8], _ names: [IdentityPattern]) -> String {
        let options: String = names.map { " --may-run " + ("\($0)".contains("*") ? "'\($0)'" : "\($0)") }
            .joined()
        return
            "replace the token in its guests' secret file with that of mesh invite --guests\(options), and then run "
            + "mesh invite --cancel \(SharedGuestToken.abbreviatedTokenID(id))"
    }
}

extension KnownGuest {
    /// Whether this container is known to run an earlier release of mesh. False if the host that serves the container is itself
    /// too old to report that.
    fileprivate var isOfEarlierRelease: Bool { !rootKeyID.isEmpty && !renewsAnywhere }
}
