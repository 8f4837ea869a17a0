// Published messages for some hosts only, in the state that a domain's hosts share.
//
// Theory of operation
//
//   A message on the channel `route` stays here. It names this replica's host, and then the hosts that are to get the next message.
//   Replicas tell each other their hosts on the channel `host`. One that hasn't, as those of earlier releases don't, gets everything.

import Primitives

struct MessageRoutes: Sendable {
    static let routeChannel = ByteString(Array("route".utf8))
    static let hostChannel = ByteString(Array("host".utf8))

    private var own: ArraySlice<UInt8>?
    private var recipients: Set<ArraySlice<UInt8>>?
    private var hosts: [InstanceID: ArraySlice<UInt8>] = [:]
    /// The peers that were told this replica's host.
    private var told: Set<InstanceID> = []

    func knows(_ peer: InstanceID) -> Bool { hosts[peer] != nil }

    mutating func forget(_ peer: InstanceID) {
        hosts[peer] = nil
        told.remove(peer)
    }

    /// - Parameter route: names with spaces between them. With only this host's, the next message goes to all.
    mutating func follow(_ route: [UInt8]) {
        let names: [ArraySlice<UInt8>] = route.split(separator: UInt8(ascii: " "))
        if names.first != own { told = [] }
        own = names.first
        recipients = names.count > 1 ? Set(names.dropFirst()) : nil
    }

    /// A peer that has only just begun may have missed this replica's host, so it is told again.
    mutating func hear(host: [UInt8], of peer: InstanceID) {
        if hosts.updateValue(host[...], forKey: peer) == nil { told.remove(peer) }
    }

    /// This replica's host, and the peers that are to be told of it now.
    mutating func takeIntroductions(among peers: [InstanceID]) -> (host: [UInt8], peers: [InstanceID]) {
        guard let own, told.count != peers.count else { return ([], []) }
        defer { told = Set(peers) }
        return (Array(own), peers.filter { !told.contains($0) })
    }

    mutating func takeRecipients(among peers: [InstanceID]) -> [InstanceID] {
        guard let recipients = recipients.take() else { return peers }
        return peers.filter { hosts[$0].map(recipients.contains) ?? true }
    }
}
