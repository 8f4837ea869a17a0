// Distributes manager statements (signed changes to the set of managers) between hosts.
//
// A node sends a neighbour all statements in its trust bundle when the two connect, and whenever the bundle changes. A node
// passes unknown statements to its issuer, which verifies them and writes the next bundle. Handshakes carry the statements too. A
// host that was offline can't verify a neighbour that has a new root, but learns of that root from the failed handshake.

import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

extension NeighbourConnections {
    func sendManagerStatements(of bundle: TrustBundle, to link: NeighbourLink) {
        for statement in bundle.roster.statements { link.send(.manager(statement: statement.encoded)) }
    }

    /// Sends the signed changes to the set of managing hosts to all connected hosts and containers. Called after this host's
    /// certificate issuer has updated those changes in `bundle`.
    func broadcastManagerStatements(_ bundle: TrustBundle) {
        for link in links.values where established.contains(link.neighbour) || guests.contains(link.neighbour)
        {
            sendManagerStatements(of: bundle, to: link)
            link.send(.trust(sequence: bundle.sequence))
            guard let issuer = link.session.peerIssuer, bundle.signingRoot(of: issuer) == nil else {
                continue
            }
            // Delay the close, so that the other host can learn that the root key that certified it is no longer trusted.
            eventLoop.assumeIsolated().scheduleTask(in: .seconds(2)) {
                link.close("the root that certified this host was removed")
            }
        }
        guard bundle.roster.removals.contains(where: { bundle.roster.isRemovedRootNearEviction($0.subject) })
        else {
            return
        }
        // Delay the certificate renewal until the managing hosts know that the root key was removed. Otherwise they would leave
        // the renewal to the removed key.
        eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(500)) {
            self.renewCertificates()
            self.credential.renew()
        }
    }

    func handleManagerStatement(statement: [UInt8], from link: NeighbourLink) {
        guard !link.statements.contains(statement) else { return }
        link.statements = (link.statements + [statement]).suffix(Limits.managerStatementsMaximum)
        scheduleStatementImport()
    }

    func queueStatementsFromClosedLink(_ link: NeighbourLink) {
        // If no signed changes to the set of managers arrived over the connection, use the changes from the handshake. A host
        // whose root key is no longer trusted completes its side of the handshake, but receives nothing afterwards.
        let offered = link.statements.isEmpty ? link.session.offeredStatements : link.statements
        guard !offered.isEmpty else { return }
        learning.ofOutsiders = (learning.ofOutsiders + offered).suffix(Limits.managerStatementsMaximum)
        scheduleStatementImport()
    }

    /// Schedules a request that passes the received changes to the set of managers to this host's certificate issuer. Only one
    /// request is in flight at a time, and it includes as many of the new changes as fit.
    func scheduleStatementImport() {
        guard !learning.isDue else { return }
        learning.isDue = true
        guard !learning.isAsking else { return }
        eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(2)) { self.passNewStatementsToIssuer() }
    }

    private func passNewStatementsToIssuer() {
        learning.isDue = false
        guard let roster = delegate.bundle?.roster else { return }
        var known = Set(roster.statements.map(\.encoded))
        var room = Limits.nodeFrameBytesMaximum / 2
        // Shuffle the lists of signed changes from the connected hosts, because the request's size is limited. Invalid entries
        // from one host then can't keep crowding out another host's entries.
        let lists = (links.values.map(\.statements) + [learning.ofOutsiders]).shuffled()
        learning.ofOutsiders = []
        let offered = Array(
            lists.joined().filter { known.insert($0).inserted }.prefix(Limits.managerStatementsMaximum).prefix
            {
                room -= $0.count
                return room >= 0
            })
        guard !offered.isEmpty else { return }
        learning.isAsking = true
        sendToLocalIssuer(
            .learn(statements: offered, takeovers: acceptedManagerTakeoverIDs(in: offered, roster: roster))
        ) { _ in
            self.learning.isAsking = false
            self.delegate.reloadTrustBundle()
            if self.learning.isDue { self.passNewStatementsToIssuer() }
        }
    }

    /// Returns the IDs of the takeover statements in `offered` that this node accepts. With such a statement, a host makes itself
    /// a manager. A node that has just started accepts none, because it hasn't had time to hear from an existing manager.
    private func acceptedManagerTakeoverIDs(in offered: [[UInt8]], roster: ManagerRoster) -> [[UInt8]] {
        let now = Now.current()
        let silence = EnvironmentOverridableDurations.takeoverSilence / 2
        guard now.monotonic - learning.since >= min(silence, .seconds(30)) else { return [] }
        let statements = offered.compactMap { try? ManagerChangeStatement(canonical: $0) }
        guard statements.contains(where: { $0.kind == .takeover }) else { return [] }
        var roster = roster
        roster.mergeValidStatements(statements)
        let rule = ManagerTakeoverCheck(
            hosts: delegate.hosts, revoked: delegate.revokedKeyIDs, silence: silence, at: now.wall)
        return statements.filter { $0.kind == .takeover && rule.acceptsTakeover($0, in: roster) }.map(\.id)
    }

    /// Starts a repeating timer that reconsiders whether to accept a standby host that has made itself a manager. If this host's
    /// issuer certificate has a short lifetime (under 20 times `Limits.leafLifetime`), the timer also requests certificate
    /// renewals.
    func scheduleTakeoverAndRenewalChecks(_ credential: Credential) {
        guard let issuer = credential.chain.first else { return }
        let life = CertificateLifetime(of: issuer)
        let step = life.begin.duration(until: life.end) / 20
        let duration = max(
            min(step, EnvironmentOverridableDurations.takeoverSilence / 20), .milliseconds(250))
        learning.timer?.cancel()
        learning.timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: duration.nanoseconds))
        ) {
            if step < Limits.leafLifetime { self.renewCertificates() }
            self.scheduleStatementImport()
            self.scheduleTakeoverAndRenewalChecks(credential)
        }
    }
}

struct ManagerStatementImportState {
    let since = MonotonicTime.current()
    var isDue = false
    var isAsking = false
    /// The signed changes to the set of managers that came from connections that have since closed, or from failed handshakes.
    var ofOutsiders: [[UInt8]] = []
    var timer: Scheduled<Void>?
}
