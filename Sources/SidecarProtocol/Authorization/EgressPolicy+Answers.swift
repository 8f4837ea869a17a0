// Decides how much of the host's DNS answers a workload sees. None of these decisions allows a flow.

import Identity
import Primitives
import Workloads

extension EgressPolicy {
    /// The answer to a query for a name's IPv4 addresses.
    ///
    /// Many programs try only one address, so closed addresses are omitted if another address is open. If all are closed, the program
    /// gets them as the host does, because they may be data: a block list answers with 127.0.0.2.
    ///
    /// - Parameters:
    ///   - addresses: the host's answer, without addresses of the mesh.
    ///   - reachable: those of `addresses` that `egress` allows.
    package func answer(for host: String, addresses: [IPAddress], reachable: [IPAddress], aliases: [String])
        -> NameAnswer
    {
        let shown: [IPAddress] =
            reachable.isEmpty ? Array(addresses.prefix(Limits.egressAddressesMaximum)) : reachable
        guard mayResolve(host), !shown.isEmpty else { return .noData }
        let showsAliases: Bool =
            (1...Limits.dnsAliasesMaximum).contains(aliases.count) && aliases.allSatisfy(mayShow)
        return showsAliases ? .aliased(aliases, shown) : .addresses(shown)
    }

    /// Programs look a canonical name up again, so that name has to resolve, and must not mean a workload.
    private func mayShow(alias: String) -> Bool {
        mayResolve(alias) && NetworkLiteral.isHostName(alias) && alias.contains(".")
            && !alias.hasSuffix(".mesh")
    }

    /// Whether the host's search list applies to a name. The workload's resolver has the same list, and a second search would
    /// answer for a name that doesn't exist. Listed and short names need it, since their full forms may not be allowed or asked for.
    package func usesSearchList(for host: String) -> Bool { isListed(host) || !host.contains(".") }

    /// The scopes in which an outside address may be looked up in reverse; empty if there is none.
    ///
    /// The query reaches a name server that the address's owner chooses, so it needs the same permission as a flow to the address.
    package func reverseScopes(of address: IPAddress, at now: MonotonicTime) -> Set<AddressScope> {
        let all: Set<AddressScope> = [.host, .link, .elsewhere]
        // `public` already sends every name to the name servers, and `lan` opens the private networks to the workload.
        if isPublic, !address.pointsInward || grants.keys.contains(where: { $0.addresses == .lan }) {
            return all
        }
        return all.filter { (scope: AddressScope) -> Bool in
            grants.contains { (range: EgressRange, grant: Grant) -> Bool in
                (grant.until.map { now < $0 } ?? true) && range.addresses.contains(address, at: scope)
            }
        }
    }
}
