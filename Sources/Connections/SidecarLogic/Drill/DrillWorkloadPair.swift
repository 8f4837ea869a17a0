// The identities and configurations of the two synthetic workloads (canaries) in a drill, which measures how fast flows are cut.

import Identity
import Primitives
import Workloads

/// The two synthetic workloads of a drill, a caller and a callee, in their own in-memory trust domain. No other sidecar trusts
/// them and they trust no other, so a drill can't cut a real flow.
package struct DrillWorkloadPair: Sendable {
    package struct DrillWorkload: Sendable {
        package let instance: InstanceID
        package let credential: Credential
        @Boxed package private(set) var configuration: WorkloadConfiguration
        /// A variant of `configuration` that no longer allows the drill's test connections.
        @Boxed package private(set) var withdrawn: WorkloadConfiguration
    }

    package let caller: DrillWorkload
    package let callee: DrillWorkload
    /// The port to which the drill's flows connect. `otherPort` stays permitted throughout the drill, so that the session between
    /// the two sidecars stays open.
    package static let port = ServicePort(1, .tcp)
    private static let otherPort: UInt16 = 2

    /// The number of random bytes that `init` requires.
    package static let seedByteCount = 9 * 32
    private static let lifetime = MonotonicTime.Duration.seconds(600)

    /// Creates the keys and certificates of the two test workloads from `seed`, which must be exactly `seedByteCount` random bytes.
    package init(seed: [UInt8], at now: WallTime) throws(CertificateError) {
        precondition(seed.count == DrillWorkloadPair.seedByteCount)
        func seedBlockOf32Bytes(_ index: Int) -> [UInt8] { Array(seed[(index * 32)..<(index * 32 + 32)]) }
        let rootKey = SigningKeyPair(seed: seedBlockOf32Bytes(0))
        let issuerKey = SigningKeyPair(seed: seedBlockOf32Bytes(1))
        let root = try DrillWorkloadPair.certificateContents(.root, nil, rootKey, serial: 1, at: now).signed(
            by: rootKey)
        var issuer = DrillWorkloadPair.certificateContents(
            .issuer, .host("drill"), issuerKey, serial: 2, at: now)
        issuer.names = [IdentityPattern(namespace: .any, name: .any)]
        let issuerCertificate = try issuer.signed(by: rootKey)
        let bundle = try TrustBundle(firstOf: DrillWorkloadPair.domain, roots: [root])
        let names = try DrillWorkloadPair.canaryWorkloadNames()
        func makeCanary(
            _ name: WorkloadName, _ first: Int, _ configuration: WorkloadConfiguration,
            withdrawn: WorkloadConfiguration
        ) throws(CertificateError) -> DrillWorkload {
            let signingKey = SigningKeyPair(seed: seedBlockOf32Bytes(first))
            let staticKey = X25519KeyPair(secret: seedBlockOf32Bytes(first + 1))
            guard let instance = InstanceID(Array(seedBlockOf32Bytes(first + 2).prefix(16))),
                let discoveryKey = DiscoveryKey(seedBlockOf32Bytes(2))
            else { throw .invalid(field: "instance") }
            var leaf = DrillWorkloadPair.certificateContents(
                .leaf, .workload(name), signingKey, serial: UInt64(first), at: now)
            leaf.instance = instance
            leaf.staticKey = staticKey.publicKey
            leaf.topics = [TopicName.serviceTopic(for: name)]
            return DrillWorkload(
                instance: instance,
                credential: Credential(
                    certificate: try leaf.signed(by: issuerKey), chain: [issuerCertificate], bundle: bundle,
                    staticKey: staticKey, signingKey: signingKey, policyHead: .initial(of: bundle.id),
                    discoveryKey: discoveryKey), configuration: configuration, withdrawn: withdrawn)
        }
        caller = try makeCanary(
            names.caller, 3,
            DrillWorkloadPair.callerConfiguration(
                names, [DrillWorkloadPair.port.port, DrillWorkloadPair.otherPort]),
            withdrawn: DrillWorkloadPair.callerConfiguration(names, [DrillWorkloadPair.otherPort]))
        callee = try makeCanary(
            names.callee, 6,
            DrillWorkloadPair.calleeConfiguration(
                names, [DrillWorkloadPair.port.port, DrillWorkloadPair.otherPort]),
            withdrawn: DrillWorkloadPair.calleeConfiguration(names, [DrillWorkloadPair.otherPort]))
    }

    private static let domain = "drill"

    private static func canaryWorkloadNames() throws(CertificateError) -> (
        caller: WorkloadName, callee: WorkloadName
    ) {
        guard let caller = try? WorkloadName(namespace: domain, name: "canary-caller"),
            let callee = try? WorkloadName(namespace: domain, name: "canary-callee")
        else { throw .invalid(field: "subject") }
        return (caller, callee)
    }

    private static func callerConfiguration(
        _ names: (caller: WorkloadName, callee: WorkloadName), _ ports: [UInt16]
    ) -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(workload: names.caller)
        configuration.calls = ports.map { .init(target: names.callee, port: $0) }
        return configuration
    }

    private static func calleeConfiguration(
        _ names: (caller: WorkloadName, callee: WorkloadName), _ ports: [UInt16]
    ) -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(workload: names.callee)
        configuration.serves = [port.port, otherPort].map { ServicePort($0, .tcp) }
        let caller = IdentityPattern(
            namespace: .exactly(names.caller.namespace), name: .exactly(names.caller.name))
        configuration.accepts = [.init(from: caller, ports: ports)]
        return configuration
    }

    private static func certificateContents(
        _ kind: CertificateContents.Kind, _ subject: SPIFFEIdentity.Subject?, _ key: SigningKeyPair,
        serial: UInt64, at now: WallTime
    ) -> CertificateContents {
        CertificateContents(
            kind: kind, trustDomain: domain, subject: subject, signingKey: key.publicKey,
            notBefore: now - Limits.certificateBackdating, notAfter: now + lifetime, serial: serial)
    }
}
