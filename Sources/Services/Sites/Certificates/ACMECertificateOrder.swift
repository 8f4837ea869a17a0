// Runs the ACME client lego to obtain a certificate for one name (RFC 8555).
//
// The response to an HTTP challenge is `TOKEN.THUMBPRINT`, with the thumbprint of the domain's shared account. Each host that
// serves the name can therefore answer its challenges with one fixed Caddy rule, and it doesn't matter which of those hosts the
// authority reaches.

import AgentLogic
import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct ACMECertificateOrder {
    let name: String
    let site: WebsiteConfiguration
    let directory: String

    /// The retry delay after each consecutive failure, in seconds. Let's Encrypt permits five failures per name per hour, and
    /// pauses the name after 1,152 consecutive failures.
    private static let pauses = [10, 60, 300, 1_200, 3_600, 3_600, 7_200, 14_400, 28_800, 86_400]
    private static let timeoutMilliseconds = 900_000

    package init?(_ name: String, in plan: SiteServingPlan) {
        guard let site = plan.byName[name]?.first?.site,
            case .acme(let directory) = site.tlsCertificateSource(forHostName: name)
        else { return nil }
        self.name = name
        self.site = site
        self.directory = directory
    }

    /// A hash of the settings that affect the outcome of the certificate order. Failures recorded under other settings are ignored.
    var settingsHash: String {
        let texts =
            [
                directory, site.dns, site.resolver, site.email, site.contents["trust"] ?? "",
                "\(site.httpPort)",
            ]
            + site.variables.map { "\($0)=\($1)" }.sorted()
        return String(CBOR.texts(texts).shortHash, radix: 16)
    }

    func lastFailedAttempt(in store: SiteCredentialStore) -> SharedSiteCredentialRecord? {
        store.lastUnsuccessfulCertificateAttempt(for: name).flatMap {
            $0.failures > 0 && $0.source == settingsHash ? $0 : nil
        }
    }

    /// Returns whether the name has no certificate from its configured authority, the certificate is due for renewal, or a user
    /// has forced a renewal.
    func needsCertificate(in store: SiteCredentialStore, at now: Int) -> Bool {
        guard let held = store[.certificate, name], held.source == directory else { return true }
        // Ignore the record's creation time if that time is in the future. A host whose clock was months ahead may have recorded
        // a time near or after the certificate's expiry, and using that time would delay the renewal.
        var dated: SharedSiteCredentialRecord = held
        if held.time > now { dated.time = held.begin }
        return now >= dated.renewsAt || store.lastUnsuccessfulCertificateAttempt(for: name)?.isForced == true
    }

    func isAttemptDue(in store: SiteCredentialStore, at now: Int) -> Bool {
        guard needsCertificate(in: store, at: now) else { return false }
        guard let failure = lastFailedAttempt(in: store) else { return true }
        var pause: Int = ACMECertificateOrder.pauses[
            min(failure.failures, ACMECertificateOrder.pauses.count) - 1]
        // Shorten the delay so that a short-lived certificate gets several renewal attempts before it expires.
        if let held = store[.certificate, name], held.end > now {
            pause = min(pause, max(3_600, (held.end - now) / 4))
        }
        // Use the absolute time difference, because the failure may have been recorded by a host whose clock is ahead.
        return abs(now - failure.time) >= max(pause, failure.end - failure.time)
    }

    /// Parses the "retry after" time in the authority's error message, as seconds since 1970, capped at a week from `now`.
    static func parseRetryAfterTime(inErrorMessage said: String, now: Int) -> Int? {
        let text: String = said.lowercased()
        guard let mark = text.firstRange(of: "retry after ") else { return nil }
        let time: Substring = text[mark.upperBound...].prefix(19)
        return WallTime.seconds(rfc3339: time.prefix(10) + "T" + time.suffix(8) + "Z").map {
            min($0, now + 7 * 86_400)
        }
    }

    /// Orders the certificate and adds it to `store`. If the order fails, stores the failure instead.
    func obtainAndStoreCertificate(in store: SiteCredentialStore) throws {
        do {
            try store.addLocalRecords([
                try obtainCertificateWithLego(accountKey: store[.account]?.key ?? "", store.paths)
            ])
        } catch {
            var attempt = SharedSiteCredentialRecord(.attempt, name)
            (attempt.what, attempt.fix) = (CommandError(error).what, CommandError(error).fix)
            (attempt.source, attempt.failures) = (
                settingsHash, (lastFailedAttempt(in: store)?.failures ?? 0) + 1
            )
            attempt.end =
                ACMECertificateOrder.parseRetryAfterTime(
                    inErrorMessage: attempt.what, now: WallTime.currentSeconds()) ?? 0
            attempt.isForced = store.lastUnsuccessfulCertificateAttempt(for: name)?.isForced == true
            try store.addLocalRecords([attempt])
        }
    }

    private func obtainCertificateWithLego(accountKey account: String, _ paths: MeshPaths) throws
        -> SharedSiteCredentialRecord
    {
        guard let lego = SiteExternalProgram.lego.path else {
            throw SiteExternalProgram.lego.notInstalledError
        }
        let scratch = try ScratchDirectory(paths)
        // lego requires an email address, so default to `hostmaster`, which RFC 2142 defines for every domain.
        let email = site.email.isEmpty ? "hostmaster@" + name.drop { "*.".contains($0) } : site.email
        let server = String(
            directory.dropFirst("https://".count).prefix { $0 != "/" }.map { $0 == ":" ? "_" : $0 })
        let roots: String? = try site.contents["trust"].map { try scratch.write($0, to: "trust") }
        let isFifth: Bool = ACMECertificateOrder.isLegoVersion5OrLater(
            String(decoding: try ExternalToolResult.run([lego, "--version"]).output, as: UTF8.self))
        let place = "accounts/\(server)/\(email)/"
        try scratch.write(account, to: place + (isFifth ? "" : "keys/") + "\(email).key")
        if isFifth {
            if let said = try ACMEAccount(key: account).register(email, at: directory, roots: roots, scratch)
            {
                throw translateACMEError(said)
            }
            let facts = JSON.object([
                "id": .text(email), "email": .text(email), "keyType": .text("EC256"),
                "server": .text(directory),
                "origin": .text("command"),
            ])
            try scratch.write(facts.description, to: place + "account.json")
        }
        var words = [
            "--accept-tos", "--path=\(scratch.path)", "--server=\(directory)", "--email=\(email)",
            "--domains=\(name)",
        ]
        words += site.dns.isEmpty ? ["--http", "--http.webroot=\(scratch.path)"] : ["--dns=\(site.dns)"]
        if !site.resolver.isEmpty {
            words += [
                "--dns.resolvers=\(site.resolver)",
                isFifth ? "--dns.propagation.disable-ans" : "--dns.disable-cp",
            ]
        }
        // Pass the site's variables in the environment, because other users can read arguments. Changing the environment is safe,
        // because this process runs only this order.
        for (key, value) in site.variables { setenv(key, value, 1) }
        setenv("HOME", scratch.path, 1)
        if let roots { setenv("LEGO_CA_CERTIFICATES", roots, 1) }
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + ACMECertificateOrder.timeoutMilliseconds
        let run = try ExternalToolResult.run(
            [lego] + (isFifth ? ["run"] + words : words + ["run"]),
            hasStalled: { MonotonicTime.millisecondsExcludingSuspend() > deadline })
        guard run.hasSucceeded else {
            throw translateACMEError(String(decoding: run.output, as: UTF8.self) + run.errorOutput)
        }
        var record = SharedSiteCredentialRecord(.certificate, name)
        let files = FileBytes.entryNames(inDirectory: scratch.path + "/certificates")
        let stem = "certificates/" + (files.first { $0.hasSuffix(".key") }?.dropLast(4) ?? "")
        (record.certificate, record.key) = (try scratch.read(stem + ".crt"), try scratch.read(stem + ".key"))
        record.source = directory
        try record.setValidityFromCertificate()
        return record
    }

    /// Returns whether the output of `lego --version` shows version 5 or later. Debian's lego 4 reports its version as `dev`.
    static func isLegoVersion5OrLater(_ said: String) -> Bool {
        Int(said.split(separator: " ").dropFirst(2).first?.drop { $0 == "v" }.prefix(while: \.isNumber) ?? "")
            ?? 0 >= 5
    }

    /// Converts an error message into an error with a fix, according to its ACME problem type (RFC 8555, 6.7).
    func translateACMEError(_ said: String) -> CommandError {
        var line = String(said.split(separator: "\n").last ?? "lego exited without a message")
        // Drop the line's timestamp.
        line = String(line.drop { $0.isNumber || "/: ".contains($0) })
        for secret in site.variables.values where secret.count >= 8 { line.replace(secret, with: "…") }
        let behind = line.firstRange(of: "urn:ietf:params:acme:error:").map { line[$0.upperBound...] } ?? ""
        let detail =
            " (\((behind.isEmpty ? line[...] : behind.drop { $0.isLetter }.drop { " :".contains($0) }).prefix(300)))"
        switch (behind.prefix { $0.isLetter }, site.dns.isEmpty) {
        case ("rateLimited", _):
            return CommandError(
                "reached the certificate authority's rate limit" + detail,
                fix: "mesh will retry automatically")
        case ("dns", true):
            return CommandError("the name has no DNS address record" + detail, fix: "point it at these hosts")
        case ("connection", true):
            return CommandError(
                "port 80 is closed from outside, or the name points to no host" + detail,
                fix:
                    "open port "
                    + "80\(site.httpPort == 80 ? "" : " and forward it to \(site.httpPort)"), or use dns:"
            )
        case ("unauthorized", true), ("incorrectResponse", true), ("tls", true):
            return CommandError(
                "the name points to another server" + detail, fix: "point all its addresses at these hosts")
        case ("caa", _):
            return CommandError(
                "a CAA record forbids this authority" + detail, fix: "allow the authority in the CAA record")
        case ("rejectedIdentifier", _):
            return CommandError(
                "the certificate authority rejected this name" + detail, fix: "write authority: own")
        case ("", false) where line.contains("unrecognized DNS provider"):
            return CommandError(
                "this lego has no provider \(site.dns); Debian builds it without many of those that lego dnshelp lists",
                fix: "install the upstream lego release, and set MESH_LEGO to its path (docs/guides/https.md)"
            )
        case ("", _):
            return CommandError(
                "lego failed" + detail,
                fix:
                    "check \(site.dns.isEmpty ? "" : "the variables of \(site.dns), and ")that \(directory) "
                    + "is reachable and trusted"
            )
        default:
            return CommandError(
                "the certificate authority rejected the request" + detail,
                fix: "fix the error, then run mesh site renew")
        }
    }
}
