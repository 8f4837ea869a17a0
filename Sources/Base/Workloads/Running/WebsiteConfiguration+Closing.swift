// Sites that deny all clients. A site whose access control can't be enforced answers every request with 403. Removing the site
// instead would pass its requests to a site with a broader name or path.

import Primitives

extension WebsiteConfiguration {
    /// A network that matches no client. Earlier releases support the `from` key too, so their hosts also deny all clients of a
    /// site that is restricted to this network.
    private static let nobody = try! IPNetwork(parsing: "0.0.0.0/32")

    /// Whether the site restricts access, by client network, password or login.
    package var hasAccessControl: Bool { !from.isEmpty || !passwords.isEmpty || !login.isEmpty }

    package var deniesAllClients: Bool { from == [WebsiteConfiguration.nobody] }

    /// A site with the same names and path that rejects all clients.
    package var denyingAllClients: WebsiteConfiguration {
        var site = WebsiteConfiguration()
        site.names = names
        site.path = path
        site.isExact = isExact
        site.from = [WebsiteConfiguration.nobody]
        site.authority = "none"
        site.port = 80
        return site
    }
}
