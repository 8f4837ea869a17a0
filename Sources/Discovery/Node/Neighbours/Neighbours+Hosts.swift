// Nodes' services to each other besides carrying announcements: they find each other again, try each other's ports, and carry
// renewals of issuers to the managers.

import Glibc
import Identity
import Logging
import NIOCore
import NIOPosix
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport

extension Neighbours {
    // MARK: Finding hosts again

    /// These are all hosts that were seen.
    func know(_ hosts: [KnownHost]) {
        perform(neighbourhood.know(hosts, at: MonotonicTime.current()))
        guard !established.isEmpty else { return }
        chooseRelays()
        relays.hear(unlinkedHosts.isEmpty ? [] : delegate.furtherCallees)
    }

    /// Replaces a neighbour that has sent data which no honest node sends.
    func replace(_ neighbour: TopicTable.Neighbour, because fault: String) {
        guard let link = links[neighbour] else { return }
        guard !guests.contains(neighbour) else { return link.close(fault) }
        replacements += 1
        logger.warning(
            "replacing neighbour \(link.name): \(fault); \(replacements) replaced since startup")
        perform(neighbourhood.avoid(neighbour, because: fault, at: MonotonicTime.current()))
    }

    // MARK: Removed hosts

    private static let removal = "the current policy has removed this host"

    /// Disconnects neighbours that the policy has removed, after giving them time to hear of it.
    func part(from revoked: Set<[UInt8]>) {
        for link in links.values where link.isOf(revoked) {
            eventLoop.assumeIsolated().scheduleTask(in: .seconds(2)) { link.close(Neighbours.removal) }
        }
    }

    /// Lets a host that was away during its removal fetch the signed statements and policy. It never becomes a neighbour.
    func showRemoval(to link: NeighbourLink) {
        guard let bundle = delegate.bundle, !bundle.roster.isDisputed(by: link.session.offeredStatements)
        else { return link.close(Neighbours.removal) }
        link.isShownRemoval = true
        tellManagers(of: bundle, to: link)
        delegate.removalMessages(after: nil).forEach(link.send)
        eventLoop.assumeIsolated().scheduleTask(in: .seconds(5)) { link.close(Neighbours.removal) }
    }

    // MARK: Trying ports

    /// Checks whether a host is still there, though no longer connected.
    func seek(_ host: String, at endpoints: [Endpoint]) {
        guard let target = endpoints.first?.socketAddress else {
            return delegate.handleNeighbour(.hostIsSilent(host))
        }
        tryPort(target) { isReached in if !isReached { self.seek(host, at: Array(endpoints.dropFirst())) } }
    }

    private func tryPort(_ target: SocketAddress, then done: @escaping (Bool) -> Void) {
        ClientBootstrap(group: eventLoop)
            .connectTimeout(.seconds(3))
            .connect(to: target)
            .assumeIsolated()
            .whenComplete { result in
                if case .success(let channel) = result { channel.close(promise: nil) }
                let isReached = if case .success = result { true } else { false }
                done(isReached)
            }
    }

    /// Asks whoever was dialled to dial back.
    func askForProbe(_ link: NeighbourLink) {
        guard link.seed != nil, let port = presence.endpoints.first?.port else { return }
        link.send(.probe(port: port))
    }

    /// Connects to a port at the address that the neighbour comes from, and to no other.
    func probe(_ neighbour: TopicTable.Neighbour, port: UInt16) {
        guard let address = links[neighbour]?.address else { return }
        let endpoint = Endpoint(address, port)
        guard let target = endpoint.socketAddress else { return }
        tryPort(target) { isReached in
            let seenAt = self.links[neighbour]?.endpoint
            self.send(.probed(port: port, isReached: isReached, seenAt: seenAt), to: neighbour)
        }
    }

    // MARK: Renewing issuers

    /// From half of its life on, this host's issuer needs a root that lies on another host; so do its operator's and its
    /// policy key, where it may have them.
    ///
    /// - Parameter neighbour: who has just come; nil: all that are there.
    func renewCertificates(at neighbour: TopicTable.Neighbour? = nil) {
        // A guest's launcher renews the certificate with the token.
        guard !isGuest else { return }
        for order in [HostOrder.renewal, .operating, .offer] {
            ask(order) { reply in
                if order == .operating { self.presence.lookAtKeys() }
                // A manager may have signed it itself.
                guard case .request(let request)? = reply else { return self.delegate.trustIsThere() }
                for neighbour in neighbour.map({ [$0] }) ?? Array(self.established) {
                    self.send(.renewal(request: request), to: neighbour)
                }
            }
        }
    }

    /// A neighbour's issuer asks for its next certificate. Where no root is here, others are asked, too.
    func renewIssuer(of neighbour: TopicTable.Neighbour, _ request: [UInt8]) {
        ask(.renew(request: request, shown: links[neighbour]?.session.peerIssuer?.encoded)) { reply in
            switch reply {
            case .certificate(let certificate)?: self.send(.renewed(certificate: certificate), to: neighbour)
            case .refused(let reason)?:
                self.logger.info("cannot renew another host's issuer certificate: \(reason)")
            // A root that was offered may be in the bundle now.
            default: self.delegate.trustIsThere()
            }
        }
    }

    func takeIssuer(_ certificate: [UInt8], then done: @escaping () -> Void) {
        ask(.take(certificate: certificate)) { reply in
            if case .refused(let reason)? = reply {
                self.logger.warning("cannot renew this host's issuer certificate: \(reason)")
            } else {
                done()
                // The certificates are requested one after the other.
                let kind = (try? Certificate(canonical: certificate))?.kind
                if kind == .placement || kind == .policy { self.renewCertificates() }
            }
        }
    }

    func ask(_ order: HostOrder, _ completion: @escaping (HostReply?) -> Void) {
        questions += 1
        let number = questions
        let question = IssuerQuery(order, to: issuerSocket, on: eventLoop) { reply in
            self.asked[number] = nil
            completion(reply)
        }
        asked[number] = question
        question.ask()
    }
}
