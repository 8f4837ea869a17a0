// Explains why a name's address is blocked, and why an egress flow was refused.

import Identity
import Primitives
import Workloads

extension EgressPolicy {
    /// Returns configuration advice for each internal address that `host` resolves to, unless the configuration also lists that
    /// address.
    package static func internalAddressAdvice(
        _ configuration: WorkloadConfiguration, host: String, resolvedTo addresses: [IPAddress]
    ) -> [ConfigurationError] {
        let policy = EgressPolicy(configuration)
        return addresses.filter { !policy.allowsResolving(host, to: $0) }.flatMap { address in
            policy.allowedPorts(of: host).map {
                internalAddressAdvice(host: host, resolvedTo: address, ports: $0)
            }
        }
    }

    /// Returns configuration advice for a name that resolves to an internal address.
    package static func internalAddressAdvice(
        host: String, resolvedTo address: IPAddress, ports: ClosedRange<UInt16>
    ) -> ConfigurationError {
        let what = "egress host \(host) resolves to the internal address \(address)"
        guard address.v4.map({ EgressAddressClass(IPv4Address(number: $0)) }) == .inward else {
            return ConfigurationError(
                what + " of the host itself",
                fix: "run that server as a workload, and list it in calls")
        }
        let line = WorkloadConfiguration.Egress(.host("\(address)"), ports).spelling
        return ConfigurationError(
            what, fix: "add \"\(line)\" to egress: a host name alone doesn't allow internal addresses")
    }

    /// Why a flow to `endpoint` was refused.
    package func denialReason(for endpoint: Endpoint) -> String {
        let line = mostSpecificGrant(for: endpoint)?.line
        switch line?.destination {
        case .host: return ruleDescription(for: endpoint) ?? RefusalAdvice.noEgress
        case .addresses(.lan):
            return RefusalAdvice.noEgress + ": lan has neither this host itself nor networks behind a router"
        case .addresses(let addresses):
            return RefusalAdvice.noEgress + ": \(addresses) leaves this host itself out"
        case nil where isPublic && endpoint.address.isInternal:
            return RefusalAdvice.noEgress + ": public leaves private addresses out"
        case nil: return RefusalAdvice.noEgress
        }
    }
}
