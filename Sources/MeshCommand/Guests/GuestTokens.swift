import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// Lists, checks and cancels guest tokens.
struct GuestTokens {
    private let options: ReportOptions
    private var register = GuestRegister()
    private let now: WallTime = KeyFiles.now()
    private var paths: MeshPaths { options.directories.paths }

    init(_ options: ReportOptions) throws(CommandError) {
        self.options = options
        let file: String = paths.guestRegisterFile
        guard FileStatus(file) != nil else { return }
        let bytes: [UInt8] = try FileContent.read(file, atMost: Limits.guestRegisterBytes)
        do { register = try GuestRegister(canonical: bytes) } catch {
            throw CommandError(
                "\(file) is corrupt: \(error)",
                fix: "restore it from a backup, or remove it and create new guest tokens")
        }
        register.cancel(where: HeldPolicy.revokedKeyIDs(paths).contains)
    }

    static func shortID(_ id: [UInt8]) -> String { id.prefix(6).hex }

    var active: [GuestRegister.Token] { register.tokens.filter { $0.isActive(at: now) } }

    func list() -> CommandOutput {
        var table = Table(["ID", "STATE", "MAY RUN", "CREATED", "EXPIRES"])
        var rows: [JSON] = []
        for token in register.tokens {
            let state: String =
                token.isCancelled ? "cancelled" : token.isActive(at: now) ? "active" : "expired"
            let names: [String] = token.names.map(\.description)
            let times: [String] = [token.created, token.expires].map {
                WallTime.rfc3339(seconds: Int($0.seconds))
            }
            table.add([Self.shortID(token.id), state, names.joined(separator: ",")] + times)
            rows.append(
                .object([
                    "id": .text(token.id.hex), "state": .text(state), "may_run": .list(names.map(JSON.text)),
                    "created": .text(times[0]), "expires": .text(times[1]),
                ]))
        }
        if options.json { return CommandOutput(text: "\(JSON.list(rows))\n") }
        return CommandOutput(text: rows.isEmpty ? "this host has created no guest tokens\n" : table.text)
    }

    /// For `mesh check`: a token's expiry stops its guests, so it is announced in time.
    static func findings(_ options: ReportOptions) -> [Finding] {
        do throws(CommandError) {
            let tokens = try GuestTokens(options)
            return tokens.active.filter { $0.expiresSoon(at: tokens.now) }.map {
                .note(
                    "guests",
                    "token \(shortID($0.id)) expires at \($0.expires.rfc3339), and its guests stop working within a day of that",
                    fix: "put a new token into their secret file (mesh invite --guests)")
            }
        } catch { return [.bad("guests", error.what, fix: error.fix)] }
    }

    // MARK: Cancelling

    func cancel(_ text: String) throws -> CommandOutput {
        _ = try RunningNode(options.directories.value)
        let id: [UInt8] = try resolve(text)
        let name: String = "guest token \(Self.shortID(id))"
        // A domain's only host has no policy key until it needs one.
        if (try? PolicyKey.installed(paths)) == nil, let files = try TrustFiles(paths), files.hasRootKey {
            try TrustPolicyKey.certifyAgain(files, paths)
        }
        var draft = try PolicyDraft(following: paths)
        if !draft.document.revocations.contains(where: { $0.subject == .issuer(keyID: id) }) {
            draft.document.revocations.append(PolicyRevocation(.issuer(keyID: id), reason: name))
        }
        // The policy goes first, because it takes effect even if this host's disk is full.
        let rollout = try PolicyRollout(try draft.signed(), paths, within: 10)
        if register.tokens.contains(where: { $0.id == id }) {
            try IssuerLink.ask(.cancelGuests(tokenID: id), paths)
        }
        guard draft.document.mode == .enforce else {
            throw CommandError(
                "the policy is in audit mode, so the guests of \(name) are not cut off",
                fix: "apply a policy with mode: enforce")
        }
        var output: CommandOutput = rollout.answer(
            "cancelled \(name)", notes: draft.notes, json: options.json)
        let earlier: [String] = KnownHosts.saved(paths).values.filter { !$0.acceptsGuests }.map(\.name)
            .sorted()
        if !earlier.isEmpty {
            output.warning +=
                "mesh: hosts of earlier releases (\(earlier.joined(separator: ", "))) accept a guest that ignores the "
                + "cancellation for up to 24 hours; if the token leaked, block its workloads with mesh policy lock\n"
        }
        return output
    }

    private func knownIDs() throws(CommandError) -> Set<[UInt8]> {
        Set(register.tokens.map(\.id) + (try NodeQuery.guests(paths)).guests.map(\.tokenID))
    }

    /// Accepts only IDs that are known here, because a mistyped ID would be reported as cancelled.
    private func resolve(_ text: String) throws(CommandError) -> [UInt8] {
        if let token = try? JoinToken(typed: text) {
            guard token.isForGuests else {
                throw CommandError(
                    "this token is for hosts, and nothing was cancelled",
                    fix:
                        "run mesh invite --cancel on the host that created it, which cancels all of that host's tokens"
                )
            }
            let id: [UInt8] = token.secret.tokenID
            // The trust bundle may have changed since the token was created.
            if try TrustFiles(paths).map({ token.names($0.bundle) }) != true, try !knownIDs().contains(id) {
                throw CommandError(
                    "guest token \(Self.shortID(id)) doesn't match this domain",
                    fix: "cancel it on the host that created it")
            }
            return id
        }
        let known: Set<[UInt8]> = try knownIDs()
        let found: Set<[UInt8]> = known.filter { text.count >= 4 && $0.hex.hasPrefix(text.lowercased()) }
        guard found.count == 1, let id = found.first else {
            // A longer text may be a mistyped token, which must not reach a log.
            throw CommandError(
                "\(text.count <= 32 ? text : "the argument") matches \(found.isEmpty ? "no guest token known here" : "several guest tokens")",
                fix: "use an ID from mesh invite --list or mesh hosts --guests, or the token itself")
        }
        return id
    }
}
