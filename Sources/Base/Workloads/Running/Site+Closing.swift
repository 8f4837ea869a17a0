// A site whose guard can't be followed is closed: it answers 403, so that no wider site takes its requests.

import Primitives

extension Site {
    /// No client has this address. Hosts of earlier releases know `from`, and so keep such a site closed, too.
    private static let nobody = try! IPNetwork(parsing: "0.0.0.0/32")

    /// Whether it keeps some clients out.
    package var isGuarded: Bool { !from.isEmpty || !passwords.isEmpty || !login.isEmpty }

    package var isClosed: Bool { from == [Site.nobody] }

    /// The same names and path, open to nobody.
    package var closed: Site {
        var site = Site()
        site.names = names
        site.path = path
        site.isExact = isExact
        site.from = [Site.nobody]
        site.authority = "none"
        site.port = 80
        return site
    }
}
