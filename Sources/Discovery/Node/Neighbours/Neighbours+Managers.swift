// How statements about managers spread between hosts.
//
// A node tells each neighbour all statements of its bundle, when they meet and whenever the bundle changes. It passes
// those that it lacks to its issuer, which checks them and writes the next bundle. A handshake carries them, too: a host
// that was off can't verify a neighbour whose root it has never heard of, and learns of that root from the failed attempt.

import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

extension Neighbours {
    func tellManagers(of bundle: TrustBundle, to link: NeighbourLink) {
        for statement in bundle.roster.statements { link.send(.manager(statement: statement.encoded)) }
    }

    /// The issuer has written a bundle with other statements.
    func spread(_ bundle: TrustBundle) {
        for link in links.values where established.contains(link.neighbour) || guests.contains(link.neighbour)
        {
            tellManagers(of: bundle, to: link)
            link.send(.trust(sequence: bundle.sequence))
            guard let issuer = link.session.peerIssuer, bundle.root(of: issuer) == nil else { continue }
            // The neighbour gets time to hear of the removal.
            eventLoop.assumeIsolated().scheduleTask(in: .seconds(2)) {
                link.close("the root that certified this host was removed")
            }
        }
        guard bundle.roster.removals.contains(where: { bundle.roster.forgetsSoon($0.subject) }) else {
            return
        }
        // The managers need the statements first, or they would leave the renewal to the removed root.
        eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(500)) {
            self.renewCertificates()
            self.credential.renew()
        }
    }

    func heard(statement: [UInt8], from link: NeighbourLink) {
        guard !link.statements.contains(statement) else { return }
        link.statements = (link.statements + [statement]).suffix(Limits.managerStatementsMaximum)
        learnSoon()
    }

    func learn(fromClosed link: NeighbourLink) {
        // A host whose root was removed completes its side of the handshake, and hears nothing after it.
        let offered = link.statements.isEmpty ? link.session.offeredStatements : link.statements
        guard !offered.isEmpty else { return }
        learning.ofOutsiders = (learning.ofOutsiders + offered).suffix(Limits.managerStatementsMaximum)
        learnSoon()
    }

    /// Sends the issuer one request at a time, with all statements that have come until then.
    func learnSoon() {
        guard !learning.isDue else { return }
        learning.isDue = true
        guard !learning.isAsking else { return }
        eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(2)) { self.learn() }
    }

    private func learn() {
        learning.isDue = false
        guard let roster = delegate.bundle?.roster else { return }
        var known = Set(roster.statements.map(\.encoded))
        var room = Limits.nodeFrameBytesMaximum / 2
        // In another order each time, so that one neighbour's junk doesn't keep another one's statements out.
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
        ask(.learn(statements: offered, takeovers: takeovers(among: offered, roster))) { _ in
            self.learning.isAsking = false
            self.delegate.trustIsThere()
            if self.learning.isDue { self.learn() }
        }
    }

    /// A node that has just started hasn't had the time to hear a manager.
    private func takeovers(among offered: [[UInt8]], _ roster: ManagerRoster) -> [[UInt8]] {
        let now = Now.current()
        let silence = TestDurations.takeoverSilence / 2
        guard now.monotonic - learning.since >= min(silence, .seconds(30)) else { return [] }
        let statements = offered.compactMap { try? ManagerStatement(canonical: $0) }
        guard statements.contains(where: { $0.kind == .takeover }) else { return [] }
        var roster = roster
        roster.take(statements)
        let rule = Takeover(
            hosts: delegate.hosts, revoked: delegate.revokedKeyIDs, silence: silence, at: now.wall)
        return statements.filter { $0.kind == .takeover && rule.accepts($0, in: roster) }.map(\.id)
    }

    /// Judges takeovers again from time to time. Certificates that live for less than a node's own are renewed from here, too.
    func review(_ credential: Credential) {
        guard let issuer = credential.chain.first else { return }
        let life = CertificateLifetime(of: issuer)
        let step = life.begin.duration(until: life.end) / 20
        let duration = max(min(step, TestDurations.takeoverSilence / 20), .milliseconds(250))
        learning.timer?.cancel()
        learning.timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: duration.nanoseconds))
        ) {
            if step < Limits.leafLifetime { self.renewCertificates() }
            self.learnSoon()
            self.review(credential)
        }
    }
}

struct ManagerLearning {
    let since = MonotonicTime.current()
    var isDue = false
    var isAsking = false
    /// Statements from connections that have ended, and handshakes that have failed.
    var ofOutsiders: [[UInt8]] = []
    var timer: Scheduled<Void>?
}
