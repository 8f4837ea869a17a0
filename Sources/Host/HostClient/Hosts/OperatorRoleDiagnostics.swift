// Advice for a host that may not operate the domain, and `mesh check` findings about the domain's managers and operators.

import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

package enum OperatorRoleDiagnostics {
    /// Returns advice for a host that lacks the key for signing deployments (operator key) or for signing policies.
    ///
    /// - Parameter subcommand: the command that creates the missing key on this host. The new key must then be signed with the
    ///   root key.
    package static func adviceForMissingSigningKey(_ paths: MeshPaths, keyCommand subcommand: String)
        -> String
    {
        let domain = try? DomainManagers(paths)
        if let domain, domain.problem != nil { return domain.advice }
        let able = (domain?.hosts ?? []).filter {
            !$0.isOwn && ($0.mayOperate || domain?.isManagerHost($0) == true)
        }
        let here = able.filter(\.isHere)
        if here.isEmpty, let wayOut = domain?.takeoverAdvice { return wayOut }
        let key = "create a key here for the holder of the root key to sign: \(subcommand)"
        guard let names = joinedHostNames(here.isEmpty ? able : here) else { return key }
        return "run this command on \(names)\(here.isEmpty ? " (currently unreachable)" : ""), or \(key)"
    }

    private static func joinedHostNames(_ hosts: [KnownHost]) -> String? {
        hosts.isEmpty ? nil : hosts.map(\.name).joined(separator: " or ")
    }

    /// Returns the `mesh check` findings about the domain's managers and operators. A healthy single-host domain has none.
    package static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        if let problem = HostMembership.exclusionOrExpiryFinding(paths) { return [problem] }
        guard let domain = try? DomainManagers(paths) else { return [] }
        if let wayOut = domain.takeoverAdvice {
            return [
                .note(
                    "managers", "no manager is reachable: nobody can invite hosts or renew certificates",
                    fix: wayOut)
            ]
        }
        guard domain.hosts.count > 1 else { return [] }
        return deploymentsNotEnabledFindings(paths) + findingsAboutManagerRedundancy(of: domain)
            + unfinishedManagerRemovalFindings(domain)
    }

    private static func unfinishedManagerRemovalFindings(_ domain: DomainManagers) -> [CheckFinding] {
        domain.roster.managers.filter { domain.revoked.contains($0.hostKeyID) }.map {
            .error(
                "managers",
                "\($0.host) was removed, but its root is still trusted, and can certify hosts and guests",
                fix: "on a manager, repeat mesh hosts remove \($0.host), with the same options")
        }
    }

    /// Returns a `mesh check` finding if this host could run the domain's workloads, but hasn't been enabled to yet. In an
    /// earlier release, a host that had invited other hosts was enabled only by its first `mesh apply`.
    private static func deploymentsNotEnabledFindings(_ paths: MeshPaths) -> [CheckFinding] {
        guard DomainHosts.isEligibleForDomainScheduling(paths),
            FileStatus(paths.managedWorkloadDirectory(.domainStore)) == nil,
            let host = ImageServerWorkload.localHostName(paths)
        else { return [] }
        return [
            .note(
                "host",
                "this host has not been enabled for the domain's deployments yet, "
                    + "and accepts no workloads or volume copies",
                fix: "enable it: mesh hosts uncordon \(host)")
        ]
    }

    private static func findingsAboutManagerRedundancy(of domain: DomainManagers) -> [CheckFinding] {
        guard domain.files.bundle.isLocal else { return [operatorRedundancyFinding(for: domain.hosts)] }
        let names = domain.hosts.filter(domain.isManagerHost).map(\.name)
        guard names.count < 2 else { return [.ok("managers", names.joined(separator: ", "))] }
        let first = names.first ?? "the first host"
        let next = domain.hosts.first(where: domain.isStandbyHost)?.name ?? "NAME"
        return [
            .note(
                "managers",
                "only \(first) is a manager: if it is lost, nobody can invite hosts or renew certificates",
                fix: "add a second manager, on \(first): mesh hosts promote \(next)")
        ]
    }

    /// Returns a `mesh check` finding on whether at least two hosts have the rights to deploy workloads and remove hosts. Used if
    /// the domain's root key is stored offline.
    private static func operatorRedundancyFinding(for hosts: [KnownHost]) -> CheckFinding {
        let able = hosts.filter(\.mayOperate)
        guard able.count < 2 else {
            return .ok("operators", "\(able.map(\.name).joined(separator: ", ")) may operate the domain")
        }
        let subject = able.first.map { "only \($0.name) may" } ?? "no known host may"
        return .note(
            "operators",
            "\(subject) operate the domain: without such a host, nobody can deploy, "
                + "lock anything or remove a host",
            fix: "on another host, run mesh trust operator-key and mesh trust policy-key")
    }
}
