// Renewal of our certificate, and expiry of ours and the peers'.
//
// Theory of operation
//
//   Our leaf certificate is renewed with new keys at half of its lifetime, with retries until that succeeds.
//   At 66 % a warning, a metric and `mesh check` report it as overdue. When the leaf, its issuer or the root
//   expires, all flows are cut.
//
//   Expiry uses the wall clock, but timers use the monotonic clock, and slewing can separate the two by a
//   second in half an hour. An expiry timer is therefore set repeatedly for most of the remaining time, until
//   the remainder is too short to drift.
//
//   Each credential includes the domain's latest trust bundle. If the bundle has changed, all peers are
//   verified again, and sessions that depend on a removed root are closed.

import Identity
import Primitives
import SidecarProtocol

extension SidecarCore {
    mutating func scheduleCertificateTimers() {
        guard let life = credential?.lifetime else { return }
        timers.set(.ownExpiry, at: nextExpiryCheckTime(life.end))
        timers.set(.renewal, at: monotonicTime(life.renewalTime(at: now.wall)))
        timers.set(.renewalAlarm, at: monotonicTime(life.alarmTime))
    }

    mutating func schedulePeerExpiry(of id: LinkID) {
        if let peer = links[id]?.peer { timers.set(.peerExpiry(id), at: nextExpiryCheckTime(peer.notAfter)) }
    }

    private func monotonicTime(_ wall: WallTime) -> MonotonicTime {
        now.monotonic + now.wall.duration(until: wall)
    }

    private func nextExpiryCheckTime(_ wall: WallTime) -> MonotonicTime {
        let left = now.wall.duration(until: wall)
        return now.monotonic + (left > SidecarCore.exactDuration ? left / 16 * 15 : left)
    }

    /// Once less than this time remains, an expiry timer is set to the exact expiry time. A clock that is being adjusted
    /// gradually (slewed) drifts by less than 0.1 ms in this time.
    private static let exactDuration = MonotonicTime.Duration.milliseconds(100)

    // MARK: Renewal

    mutating func requestCertificateRenewal() {
        guard let life = credential?.lifetime else { return }
        effects.append(.renewCredential)
        timers.set(.renewal, at: now.monotonic + life.retryDelay)
    }

    mutating func handleRenewalFailure(_ problem: String) {
        renewalProblem = problem
        let isAlarming = credential?.lifetime.isRenewalOverdue(at: now.wall) ?? true
        log(isAlarming ? .warning : .notice, "certificate not renewed: \(problem)")
    }

    mutating func warnIfRenewalIsOverdue() {
        guard let life = credential?.lifetime else { return }
        guard life.isRenewalOverdue(at: now.wall) else { return scheduleCertificateTimers() }
        log(
            .warning,
            "certificate renewal is overdue at \(life.percentUsed(at: now.wall)) % of its lifetime; all"
                + " connections close when it expires in \(life.remaining(at: now.wall).milliseconds / 1000) s: "
                + (renewalProblem ?? "the issuer has not responded; run mesh check and see the node's log"))
    }

    /// Whether 66 % of the lifetime of this sidecar's certificate has passed.
    package func isRenewalOverdue(at now: WallTime) -> Bool {
        credential?.lifetime.isRenewalOverdue(at: now) ?? false
    }

    // MARK: Expiry

    var isOwnCertificateExpired: Bool {
        guard let standing = authorizer.standing else { return true }
        return now.wall >= standing.notAfter
    }

    mutating func checkOwnCertificateExpiry() {
        if isOwnCertificateExpired {
            log(.error, "this workload's certificate has expired: all sessions are closed until renewal")
            closeExpiredSessions()
        } else if let end = authorizer.standing?.notAfter {
            timers.set(.ownExpiry, at: nextExpiryCheckTime(end))
        }
    }

    mutating func checkPeerCertificateExpiry(_ id: LinkID) {
        guard let peer = links[id]?.peer, now.wall >= peer.notAfter else { return schedulePeerExpiry(of: id) }
        closeExpiredSessions()
    }

    private mutating func closeExpiredSessions() {
        authorizer.invalidateAllFlowPermits()
        reauthorizeFlows()
        for id in links.keys.sorted() {
            guard let peer = links[id]?.peer else { continue }
            if now.wall >= peer.notAfter || isOwnCertificateExpired { closeSession(id, .expiry) }
        }
    }

    /// The change in the offset between the wall and monotonic clocks that counts as a clock jump. Gradual adjustment (slewing)
    /// between two inputs is normally smaller.
    static let stepMilliseconds: Int64 = 1000

    /// Resets wall-clock deadlines and reauthorizes all flows after a clock step.
    mutating func handleClockStep() {
        log(.notice, "the clock stepped; rechecking certificates and open connections")
        scheduleCertificateTimers()
        for id in links.keys.sorted() { schedulePeerExpiry(of: id) }
        closeExpiredSessions()
        schedulePolicyChangeTimer()
        sendPortVerdictsToAllCallers()
    }

    // MARK: Trust bundle changes

    /// Closes the sessions whose peers the newest bundle doesn't trust.
    mutating func closeUntrustedSessions() {
        for id in links.keys.sorted() {
            guard let session = links[id]?.session, let problem = trustError(of: session) else { continue }
            let name = links[id]?.peer?.workload.description ?? "a peer"
            log(.warning, "session with \(name) closed: rejected by the current trust bundle: \(problem)")
            closeSession(id, .untrusted)
        }
        for id in links.keys.sorted() { sendTrustBundleSequenceNumber(on: id) }
    }

    /// Sends the peer the sequence number of this sidecar's trust bundle (the list of trusted root keys). A dry run of a root key
    /// rotation uses the number to see which bundle each sidecar has.
    mutating func sendTrustBundleSequenceNumber(on id: LinkID) {
        guard links[id]?.peer?.workload.isForeign == false, let number = credential?.bundle.sequence else {
            return
        }
        effects.append(.send(id, .bundle(number)))
    }

    /// Returns why the current trust bundle rejects the peer. Returns nil if the bundle trusts the peer, or has already verified it.
    /// `refusal(ofForeign:)` checks a peer of another pool instead.
    func trustError(of session: SessionPeer) -> TrustError? {
        guard session.pool == nil, let bundle = credential?.bundle, bundle.sequence != session.bundle else {
            return nil
        }
        do {
            _ = try bundle.verify(session.chain, at: now.wall)
            return nil
        } catch { return error }
    }
}

extension Now {
    /// The wall clock's lead over the monotonic clock, in milliseconds.
    var clockOffset: Int64 {
        wall.milliseconds &- Int64(truncatingIfNeeded: monotonic.nanoseconds / 1_000_000)
    }
}
