// Routes pub/sub messages to selected hosts, in the state store that a domain's hosts share.
//
// Theory of operation
//
//   A message on the channel `route` isn't forwarded, but selects the recipients of the next message. The route message lists
//   this replica's host, followed by the hosts that should receive the next message. Each replica tells the others which host it
//   runs on, using the channel `host`. A replica that hasn't done so, such as a replica of an earlier release, receives every
//   message.

import Primitives

struct PublishedMessageRoutes: Sendable {
    static let routeChannel = ByteString(Array("route".utf8))
    static let hostChannel = ByteString(Array("host".utf8))

    private var own: ArraySlice<UInt8>?
    private var recipients: Set<ArraySlice<UInt8>>?
    private var hosts: [InstanceID: ArraySlice<UInt8>] = [:]
    /// The peers that this replica has told which host it runs on.
    private var told: Set<InstanceID> = []

    func hasPeerAnnouncedHost(_ peer: InstanceID) -> Bool { hosts[peer] != nil }

    mutating func removePeer(_ peer: InstanceID) {
        hosts[peer] = nil
        told.remove(peer)
    }

    /// Sets the recipients of the next message. `route` lists host names separated by spaces, starting with this host's name. If
    /// `route` names no other host, the message goes to all peers.
    mutating func setRecipientsOfNextMessage(route: [UInt8]) {
        let names: [ArraySlice<UInt8>] = route.split(separator: UInt8(ascii: " "))
        if names.first != own { told = [] }
        own = names.first
        recipients = names.count > 1 ? Set(names.dropFirst()) : nil
    }

    /// Records a peer's host. If the host was unknown, the peer may have just started, so this replica's host is announced to it again.
    mutating func recordPeerHost(_ host: [UInt8], of peer: InstanceID) {
        if hosts.updateValue(host[...], forKey: peer) == nil { told.remove(peer) }
    }

    /// Returns the name of this replica's host, and the peers that haven't been told that name yet. Marks the returned peers as told.
    mutating func takePeersToAnnounceOwnHostTo(among peers: [InstanceID]) -> (
        host: [UInt8], peers: [InstanceID]
    ) {
        guard let own, told.count != peers.count else { return ([], []) }
        defer { told = Set(peers) }
        return (Array(own), peers.filter { !told.contains($0) })
    }

    mutating func takeNextMessageRecipients(from peers: [InstanceID]) -> [InstanceID] {
        guard let recipients = recipients.take() else { return peers }
        return peers.filter { hosts[$0].map(recipients.contains) ?? true }
    }
}
