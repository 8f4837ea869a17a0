// The services that nodes provide each other besides relaying announcements. Nodes rediscover hosts, probe each other's ports,
// and forward requests to renew a host's CA certificate to the managers (the hosts that sign those certificates).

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

extension NeighbourConnections {
    // MARK: Rediscovering hosts

    /// Takes the complete list of known hosts. Updates which hosts this node connects to, and which hosts relay traffic for it.
    func updateKnownHosts(_ hosts: [KnownHost]) {
        perform(neighbourhood.updateKnownHosts(hosts, at: MonotonicTime.current()))
        guard !established.isEmpty else { return }
        chooseRelays()
        relays.setCalleesReachedViaNeighbours(unlinkedHosts.isEmpty ? [] : delegate.indirectCallees)
    }

    /// Disconnects and replaces a neighbour, for example one that has sent data that no honest node would send.
    func replaceMisbehavingNeighbour(_ neighbour: TopicTable.NeighbourConnectionID, because fault: String) {
        guard let link = links[neighbour] else { return }
        guard !guests.contains(neighbour) else { return link.close(fault) }
        replacements += 1
        logger.warning(
            "replacing neighbour \(link.name): \(fault); \(replacements) replaced since startup")
        perform(
            neighbourhood.disconnectAndExcludeHost(
                ofConnection: neighbour, because: fault, at: MonotonicTime.current()))
    }

    // MARK: Removed hosts

    private static let removal = "the current policy has removed this host"

    /// Disconnects the neighbouring nodes whose keys the policy has revoked. Waits 2 seconds first, so that those nodes can learn
    /// of their removal.
    func disconnectRevokedNeighbours(keyIDs revoked: Set<[UInt8]>) {
        for link in links.values where link.isCertifiedByAny(revoked) {
            eventLoop.assumeIsolated().scheduleTask(in: .seconds(2)) {
                link.close(NeighbourConnections.removal)
            }
        }
    }

    /// Informs a host that it was removed from the domain while it was offline. The host may fetch the policy and the statements
    /// signed by the domain's managers, but isn't accepted as a neighbour.
    func notifyRemovedHost(over link: NeighbourLink) {
        guard let bundle = delegate.bundle,
            !bundle.roster.wouldRemoveActiveManager(statements: link.session.offeredStatements)
        else { return link.close(NeighbourConnections.removal) }
        link.isShownRemoval = true
        sendManagerStatements(of: bundle, to: link)
        delegate.messagesForRemovedHost(after: nil).forEach(link.send)
        eventLoop.assumeIsolated().scheduleTask(in: .seconds(5)) { link.close(NeighbourConnections.removal) }
    }

    // MARK: Probing ports

    /// Checks whether a disconnected host still accepts connections at any of its endpoints, and reports it as silent if not.
    func probeHost(_ host: String, at endpoints: [Endpoint]) {
        guard let target = endpoints.first?.socketAddress else {
            return delegate.handleTopicTableInput(.hostIsSilent(host))
        }
        testConnection(target) { isReached in
            if !isReached { self.probeHost(host, at: Array(endpoints.dropFirst())) }
        }
    }

    private func testConnection(_ target: SocketAddress, then done: @escaping (Bool) -> Void) {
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

    /// If this node opened `link`, asks the node at the other end to try connecting back to this node's port.
    func askNeighbourToConnectBack(over link: NeighbourLink) {
        guard link.seed != nil, let port = presence.endpoints.first?.port else { return }
        link.send(.probe(port: port))
    }

    /// Tests a port for a neighbour and sends it the result. Only the neighbour's own source address is probed.
    func probeNeighbourPort(_ neighbour: TopicTable.NeighbourConnectionID, port: UInt16) {
        guard let address = links[neighbour]?.address else { return }
        let endpoint = Endpoint(address, port)
        guard let target = endpoint.socketAddress else { return }
        testConnection(target) { isReached in
            let seenAt = self.links[neighbour]?.endpoint
            self.send(.probed(port: port, isReached: isReached, seenAt: seenAt), to: neighbour)
        }
    }

    // MARK: Renewing issuers

    /// Requests any certificates that are due for three of this host's keys: the issuer key (its CA key), the operator key and
    /// the policy key. If this host could become a manager, also offers its root key to the existing managers.
    ///
    /// - Parameter neighbour: the neighbour to ask, or nil to ask all neighbours.
    func renewCertificates(via neighbour: TopicTable.NeighbourConnectionID? = nil) {
        // A container that joined without being a host requests nothing here. The container's launcher renews its CA certificate,
        // using the token with which it joined.
        guard !isGuest else { return }
        for order in [HostAdminRequest.renewal, .operating, .offer] {
            sendToLocalIssuer(order) { reply in
                if order == .operating { self.presence.announceIfKeysChangedOrRenewalDue() }
                // The local CA (the issuer) may return no request to forward. Reload the trust files in that case, because on a
                // manager host the issuer may have signed the certificate itself.
                guard case .request(let request)? = reply else { return self.delegate.reloadTrustBundle() }
                for neighbour in neighbour.map({ [$0] }) ?? Array(self.established) {
                    self.send(.renewal(request: request), to: neighbour)
                }
            }
        }
    }

    /// Passes a neighbour's renewal request to the local issuer, and sends back the certificate if the issuer signs one.
    func handleCertificateRenewalRequest(from neighbour: TopicTable.NeighbourConnectionID, request: [UInt8]) {
        sendToLocalIssuer(.renew(request: request, shown: links[neighbour]?.session.peerIssuer?.encoded)) {
            reply in
            switch reply {
            case .certificate(let certificate)?: self.send(.renewed(certificate: certificate), to: neighbour)
            case .refused(let reason)?:
                self.logger.info("cannot renew another host's issuer certificate: \(reason)")
            // The request may have offered a new root key, and the local CA may have accepted it. So reload the list of trusted roots.
            default: self.delegate.reloadTrustBundle()
            }
        }
    }

    func installCertificate(_ certificate: [UInt8], then done: @escaping () -> Void) {
        sendToLocalIssuer(.take(certificate: certificate)) { reply in
            if case .refused(let reason)? = reply {
                self.logger.warning("cannot renew this host's issuer certificate: \(reason)")
            } else {
                done()
                // The certificates for the operator key and the policy key are requested one at a time. After receiving either,
                // request the next.
                let kind = (try? Certificate(canonical: certificate))?.kind
                if kind == .placement || kind == .policy { self.renewCertificates() }
            }
        }
    }

    func sendToLocalIssuer(_ order: HostAdminRequest, completion: @escaping (HostAdminReply?) -> Void) {
        questions += 1
        let number = questions
        let question = PendingIssuerRequest(order, to: issuerSocket, on: eventLoop) { reply in
            self.asked[number] = nil
            completion(reply)
        }
        asked[number] = question
        question.send()
    }
}
