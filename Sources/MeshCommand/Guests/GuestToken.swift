import HostSupport
import Identity
import Primitives
import SidecarProtocol

/// The text form of the secret with which a container joins the domain without being a host (as a guest). The form is `CODE`, an
/// encoded `JoinToken`, or `CODE#at=ADDRESS,…` if there are more addresses than `CODE` can hold.
///
/// Containers that run a build of commit `fbf1f80b` read the `#at=` part of a token file as a comment.
struct GuestToken: Equatable {
    let code: JoinToken
    private let furtherAddresses: [JoinToken.Address]

    private static let marker: String = "#at="

    init(_ secret: InvitationSecret, bundle: TrustBundle, addresses: [JoinToken.Address]) {
        code = JoinToken(addresses: addresses, bundle: bundle, secret: secret, isForGuests: true)
        furtherAddresses = Array(addresses.dropFirst(code.addresses.count))
    }

    /// - Parameter line: the text from which `code` was read.
    init(_ code: JoinToken, line: some StringProtocol) throws(CommandError) {
        self.code = code
        let comment: String = line.drop { $0 != "#" }.lowercased()
        let list: Substring =
            comment.hasPrefix(Self.marker)
            ? comment.dropFirst(Self.marker.count).prefix { !$0.isWhitespace && !"#\"'".contains($0) } : ""
        furtherAddresses = try list.split(separator: ",").prefix(Limits.guestAddressesMaximum).map {
            (text) throws(CommandError) in
            guard
                let address = try? HostEndpoints.parseAddress(
                    String(text), defaultPort: JoinToken.Address.usualPort)
            else {
                throw CommandError(
                    "the token has an invalid address after \(Self.marker)", fix: "copy the whole token")
            }
            return address
        }
    }

    var addresses: [JoinToken.Address] { code.addresses + furtherAddresses }
    var id: [UInt8] { code.secret.tokenID }

    var text: String {
        code.text
            + (furtherAddresses.isEmpty
                ? "" : Self.marker + furtherAddresses.map(\.description).joined(separator: ","))
    }

    /// Returns the addresses at which a container can join with a new token. This host's addresses come first. Then each other
    /// host that accepts such containers adds one address, managers first. Managers are added up to
    /// `Limits.guestAddressesMaximum` addresses, and other hosts up to `Limits.invitationEndpointsMaximum`.
    static func addressesForNewToken(
        own: [JoinToken.Address], others: [KnownHost], isManager: (KnownHost) -> Bool
    )
        -> [JoinToken.Address]
    {
        var addresses: [JoinToken.Address] = own
        let usable: [KnownHost] = others.filter { $0.acceptsGuests }
        let ordered: [KnownHost] = usable.filter(\.isHere) + usable.filter { !$0.isHere }
        for host in ordered.filter(isManager) + ordered.filter({ !isManager($0) }) {
            let limit: Int =
                isManager(host) ? Limits.guestAddressesMaximum : Limits.invitationEndpointsMaximum
            // Skip an address that several hosts have, as can happen with the address of a local bridge.
            let distinct: [Endpoint] = host.endpoints.filter { endpoint in
                !own.contains(.endpoint(endpoint)) && others.count { $0.endpoints.contains(endpoint) } == 1
            }
            if addresses.count < limit, let first = distinct.first { addresses.append(.endpoint(first)) }
        }
        return addresses
    }
}
