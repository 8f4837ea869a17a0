// Decides which parts of the host's DNS answers a workload may see. These decisions concern only DNS, and don't authorize any flow.

import Identity
import Primitives
import Workloads

extension EgressPolicy {
    /// Returns the answer to the workload's query for a name's IPv4 addresses.
    ///
    /// Many programs try only one address, so blocked addresses are omitted if any address is allowed. If all addresses are
    /// blocked, the answer includes them anyway, because the program may use them as data. For example, a DNS blocklist answers
    /// with 127.0.0.2.
    ///
    /// - Parameters:
    ///   - addresses: the answer of the host's resolver, without mesh addresses.
    ///   - reachable: the subset of `addresses` that `egress` allows.
    package func dnsAnswer(
        for host: String, addresses: [IPAddress], reachable: [IPAddress], aliases: [String]
    )
        -> NameServiceAnswer
    {
        let shown: [IPAddress] =
            reachable.isEmpty ? Array(addresses.prefix(Limits.egressAddressesMaximum)) : reachable
        guard mayResolve(host), !shown.isEmpty else { return .noData }
        let showsAliases: Bool =
            (1...Limits.dnsAliasesMaximum).contains(aliases.count) && aliases.allSatisfy(mayRevealCNAME)
        return showsAliases ? .aliased(aliases, shown) : .addresses(shown)
    }

    /// Returns whether a CNAME target may appear in the answer. Programs look the canonical name up again, so it must be
    /// resolvable and must not refer to a workload.
    private func mayRevealCNAME(_ alias: String) -> Bool {
        mayResolve(alias) && NetworkAddressSyntax.isHostName(alias) && alias.contains(".")
            && !alias.hasSuffix(".mesh")
    }

    /// Returns whether the host's DNS search list is applied to a name.
    ///
    /// Normally the list isn't applied: the workload's resolver has the same list, and applying it twice could resolve a name
    /// that doesn't exist. The exceptions are names listed in `egress` and single-label names, because the workload may not be
    /// allowed to query those names with a search suffix appended.
    package func appliesDNSSearchList(to host: String) -> Bool {
        isHostListedInEgress(host) || !host.contains(".")
    }

    /// Returns the scopes (this host, an attached network, or elsewhere) in which a reverse DNS lookup of an address outside the
    /// mesh is allowed. The set is empty if the lookup isn't allowed in any scope.
    ///
    /// The query reaches a name server that the address's owner chooses, so the lookup needs the same permission as a flow to the
    /// address.
    package func scopesAllowingReverseDNS(of address: IPAddress, at now: MonotonicTime) -> Set<AddressScope> {
        let all: Set<AddressScope> = [.host, .link, .elsewhere]
        // Allow the lookup wherever the address is. With `public` in `egress`, the workload can already query the DNS servers for
        // any name. An internal address also needs `lan` in `egress`, which already allows private networks.
        if isPublic, !address.isInternal || grants.keys.contains(where: { $0.addresses == .lan }) {
            return all
        }
        return all.filter { (scope: AddressScope) -> Bool in
            grants.contains { (range: EgressRange, grant: EgressGrant) -> Bool in
                (grant.until.map { now < $0 } ?? true) && range.addresses.contains(address, at: scope)
            }
        }
    }
}
