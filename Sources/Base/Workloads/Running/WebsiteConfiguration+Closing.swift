// Sites that deny all clients. A site whose access control can't be enforced answers every request with 403. Removing the site
// instead would pass its requests to a site with a broader name or path.

import Primitives

extension WebsiteConfiguration {
    /// A network that contains no client. A site denies all clients if its `from` key lists only this network. That also works on
    /// hosts of earlier releases, because they support `from`.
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
