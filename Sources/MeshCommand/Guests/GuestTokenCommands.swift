import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// Lists and cancels guest tokens.
struct GuestTokenCommands {
    struct TokenRow {
        let terms: GuestTokenRegistry.Token
        let state: SharedGuestToken.State
        let manager: String
    }

    private let options: ReportOptions
    private var register = GuestTokenRegistry()
    private(set) var rows: [TokenRow] = []
    private var paths: MeshPaths { options.directories.paths }

    init(_ options: ReportOptions) throws(CommandError) {
        self.options = options
        guard let files = try StoredTrustState(paths) else { return }
        let file: String = paths.guestRegisterFile
        if FileStatus(file) != nil {
            let bytes: [UInt8] = try FileContent.read(file, atMost: Limits.guestRegisterBytes)
            do { register = try GuestTokenRegistry(canonical: bytes) } catch {
                throw CommandError(
                    "\(file) is corrupt: \(error)",
                    fix: "restore it from a backup, or remove it and create new guest tokens")
            }
        }
        let (revoked, now): (Set<[UInt8]>, WallTime) = (
            StoredPolicyReader.revokedKeyIDs(paths), KeyFiles.nowInWholeSeconds()
        )
        register.cancelTokens(where: revoked.contains)
        rows = try GuestTokenStore.savedTokens(paths).map {
            TokenRow(
                terms: $0.terms,
                state: $0.state(in: files.bundle.roster, isRevoked: revoked.contains, at: now),
                manager: $0.manager)
        }
        let shared: Set<[UInt8]> = Set(rows.map(\.terms.id))
        rows += register.tokens.filter { !shared.contains($0.id) }.map {
            TokenRow(
                terms: $0, state: $0.isCancelled ? .cancelled : $0.isActive(at: now) ? .active : .expired,
                manager: files.issuer?.hostName ?? "")
        }
        rows.sort { $0.terms.created < $1.terms.created }
    }

    func listOutput() -> CommandOutput {
        var table = Table(["ID", "STATE", "MAY RUN", "CREATED", "EXPIRES", "MANAGER"])
        var objects: [JSON] = []
        for row in rows {
            let names: [String] = row.terms.names.map(\.description)
            let times: [String] = [row.terms.created, row.terms.expires].map {
                WallTime.rfc3339(seconds: Int($0.seconds))
            }
            table.addRow(
                [
                    SharedGuestToken.abbreviatedTokenID(row.terms.id), row.state.rawValue,
                    names.joined(separator: ","),
                ]
                    + times
                    + [row.manager])
            objects.append(
                .object([
                    "id": .text(row.terms.id.hex), "state": .text(row.state.rawValue),
                    "may_run": .list(names.map(JSON.text)), "created": .text(times[0]),
                    "expires": .text(times[1]),
                    "manager": .text(row.manager),
                ]))
        }
        if options.json { return CommandOutput(text: "\(JSON.list(objects))\n") }
        return CommandOutput(text: rows.isEmpty ? "no guest tokens are known here\n" : table.text)
    }

    // MARK: Cancelling

    func cancelToken(_ text: String) throws -> CommandOutput {
        _ = try RunningNodeClient(options.directories.value)
        let id: [UInt8] = try resolveTokenID(text)
        let name: String = "guest token \(SharedGuestToken.abbreviatedTokenID(id))"
        try PolicyKey.createIfMissingAndRootIsLocal(paths)
        var draft = try PolicyDraft(following: paths)
        if !draft.document.revocations.contains(where: { $0.subject == .issuer(keyID: id) }) {
            draft.document.revocations.append(PolicyRevocation(.issuer(keyID: id), reason: name))
        }
        // Distribute the policy that cancels the token first, and tell this host's issuer afterwards. The policy takes effect
        // even if this host's disk is full.
        let rollout = try LocalPolicyDistribution(try draft.signed(), paths, within: 10)
        if register.tokens.contains(where: { $0.id == id }) {
            try IssuerAdminClient.sendRetryingConnection(.cancelGuests(tokenID: id), paths: paths)
        }
        guard draft.document.mode == .enforce else {
            throw CommandError(
                "the policy is in audit mode, so the guests of \(name) are not cut off",
                fix: "apply a policy with mode: enforce")
        }
        var output: CommandOutput = rollout.makeCommandOutput(
            changeDescription: "cancelled \(name)", notes: draft.notes, json: options.json)
        let earlier: [String] = KnownHosts.savedHostsOrEmpty(paths).values.filter { !$0.acceptsGuests }.map(
            \.name
        )
        .sorted()
        if !earlier.isEmpty {
            output.warning +=
                "mesh: hosts of earlier releases (\(earlier.joined(separator: ", "))) accept a guest that ignores the "
                + "cancellation for up to 24 hours; if the token leaked, block its workloads with mesh policy lock\n"
        }
        return output
    }

    private func knownIDs() throws(CommandError) -> Set<[UInt8]> {
        Set(rows.map(\.terms.id) + (try NodeQueryConnection.guests(paths)).guests.map(\.tokenID))
    }

    /// Returns a token's ID. `text` is either the token itself or its possibly abbreviated ID. An ID must be known to this host,
    /// because a mistyped ID would otherwise be reported as cancelled.
    private func resolveTokenID(_ text: String) throws(CommandError) -> [UInt8] {
        if let token = try? JoinToken(typed: String(text.prefix { $0 != "#" })) {
            guard token.isForGuests else {
                throw CommandError(
                    "this token is for hosts, and nothing was cancelled",
                    fix:
                        "run mesh invite --cancel on the host that created it, which cancels all of that host's tokens"
                )
            }
            let id: [UInt8] = token.secret.tokenID
            // The domain's list of roots (the trust bundle) may have changed since the token was created. So reject a token that
            // doesn't match the bundle only if the token's ID is unknown too.
            if try StoredTrustState(paths).map({ token.matchesTrustBundle($0.bundle) }) != true,
                try !knownIDs().contains(id)
            {
                throw CommandError(
                    "guest token \(SharedGuestToken.abbreviatedTokenID(id)) doesn't match this domain",
                    fix: "cancel it on the host that created it")
            }
            return id
        }
        let known: Set<[UInt8]> = try knownIDs()
        let found: Set<[UInt8]> = known.filter { text.count >= 4 && $0.hex.hasPrefix(text.lowercased()) }
        guard found.count == 1, let id = found.first else {
            // Don't quote a long argument, because it may be a mistyped token, which must not reach a log.
            throw CommandError(
                "\(text.count <= 32 ? text : "the argument") matches \(found.isEmpty ? "no guest token known here" : "several guest tokens")",
                fix: "use an ID from mesh invite --list or mesh hosts --guests, or the token itself")
        }
        return id
    }
}
