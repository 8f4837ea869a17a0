// Decides how much of the host's DNS answers a workload sees. None of these decisions allows a flow.

import Identity
import Primitives
import Workloads

extension EgressPolicy {
    /// Returns the answer to a query for a name's IPv4 addresses.
    ///
    /// Many programs try only one address, so blocked addresses are omitted if any address is allowed. If all are blocked, the
    /// program gets the host's answer, because the addresses may be data: a DNS blocklist answers with 127.0.0.2.
    ///
    /// - Parameters:
    ///   - addresses: the host's answer, without mesh addresses.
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
    /// Normally it isn't: the workload's resolver has the same list, and a second search could resolve a name that doesn't exist.
    /// Listed and single-label names are searched, because the workload may not be allowed to query their expanded forms.
    package func usesSearchList(for host: String) -> Bool { isHostListed(host) || !host.contains(".") }

    /// The scopes in which an outside address may be looked up in reverse; empty if there is none.
    ///
    /// The query reaches a name server that the address's owner chooses, so it needs the same permission as a flow to the address.
    package func reverseLookupScopes(of address: IPAddress, at now: MonotonicTime) -> Set<AddressScope> {
        let all: Set<AddressScope> = [.host, .link, .elsewhere]
        // Allow the reverse lookup in all scopes, because `public` already lets every name reach the DNS servers, and `lan`
        // already allows private networks.
        if isPublic, !address.isInternal || grants.keys.contains(where: { $0.addresses == .lan }) {
            return all
        }
        return all.filter { (scope: AddressScope) -> Bool in
            grants.contains { (range: EgressRange, grant: Grant) -> Bool in
                (grant.until.map { now < $0 } ?? true) && range.addresses.contains(address, at: scope)
            }
        }
    }
}
