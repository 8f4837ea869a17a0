// The issuer's rules for which process gets which certificate.
//
// Theory of operation
//
//   The kernel identifies the requesting user. An issuer serves its own user, who may use any workload name that the issuer may
//   certify, because names aren't a security boundary within one user. In system mode (as root) the issuer also serves users to
//   whom a root launcher has granted a name, for as long as that launcher runs. If the issuer serves all users of the host, a
//   root-owned file assigns names to users (`UserWorkloadRules`).
//
//   An instance is live while a process that received a certificate for it is running. If an instance accepts connections or has
//   state, a second live instance of that name needs the same configuration, or `--join`, because callers and replicas treat both
//   as equivalent. Instances that only make calls may differ freely, and an instance started with `--join` doesn't block other
//   instances. Renewing an instance's own certificate never conflicts.
//
//   A managed workload is updated one instance at a time, so two versions of one name run here for a while. An instance in such
//   an update is admitted as if it had `--join`, but still blocks instances with other configurations.
//
//   A certificate's executable digest is self-reported by the requester (`own`). If a root launcher's grant contains the same
//   digest, the issuer attests to the digest instead.
//
//   If the launcher generated a workload's name, the workload's certificate has no right to announce itself. Such a workload can
//   make calls, but can't be discovered.

import Primitives

package struct CertificateIssuancePolicy: Sendable {
    /// A process that sends requests to the certificate issuer. `number` is the ID that the I/O layer uses to watch the process.
    package struct RequesterProcess: Hashable, Sendable {
        package let number: UInt64
        package init(number: UInt64) { self.number = number }
    }

    struct LiveInstance: Sendable {
        var workload: WorkloadName
        var configurationHash: [UInt8] = []
        /// Whether peers may connect to the instance, because the instance offers a service or has replicated state.
        var isSought = false
        /// Whether the instance is unmanaged, and asked to run alongside other configurations, normally because of `--join`.
        var hasJoined = false
        var isDraining = false
        var processes: Set<RequesterProcess> = []
    }

    private let ownUserID: UInt32
    let isSystem: Bool
    private let leafLifetime: MonotonicTime.Duration
    let instancesMaximum: Int
    let grantsMaximum: Int
    /// The newest policy version that the issuer has persisted; nil before the first policy. The issuer sends this version with
    /// each certificate, so that a new sidecar can't be given an older policy.
    package var policyHead: PolicyEpochAndHash?
    /// The rules that say which user may run which workloads. Set if the issuer serves all users of the host. Nil if other users
    /// get certificates only for the workload names that a launcher has granted them.
    package var userNames: UserWorkloadRules?
    var instances: [InstanceID: LiveInstance] = [:]
    var grants: [RunAsWorkloadGrant: Set<RequesterProcess>] = [:]

    package init(
        ownUserID: UInt32, isSystem: Bool, leafLifetime: MonotonicTime.Duration = Limits.leafLifetime,
        instancesMaximum: Int = Limits.issuerInstancesMaximum,
        grantsMaximum: Int = Limits.issuerGrantsMaximum
    ) {
        self.instancesMaximum = instancesMaximum
        self.grantsMaximum = grantsMaximum
        self.ownUserID = ownUserID
        self.isSystem = isSystem
        self.leafLifetime = leafLifetime
    }

    // MARK: Certificates

    /// Issues a certificate for the request, or refuses it.
    ///
    /// - Parameters:
    ///   - userID: the requesting process's user, as reported by the kernel.
    ///   - serial: a random serial number for the certificate.
    package mutating func issueOrRefuseCertificate(
        _ request: IssuerRequest, from process: RequesterProcess, userID: UInt32, domain: IssuerKeyMaterial,
        at now: WallTime, serial: UInt64
    ) -> IssuerResponse {
        if let reason = reasonToRefuseCertificate(for: request, userID: userID, keyMaterial: domain, at: now)
        {
            return .refused(reason)
        }
        let leaf: Certificate
        do {
            leaf = try makeCertificateContents(
                for: request, userID: userID, keyMaterial: domain, at: now, serial: serial
            )
            .signed(by: domain.issuerKey)
        } catch {
            return .refused("cannot issue a certificate for \(request.subject.displayName): \(error)")
        }
        if case .workload(let workload) = request.subject {
            var instance =
                instances[request.instance]
                ?? LiveInstance(workload: workload, hasJoined: request.joins && !request.isKept)
            instance.configurationHash = request.configurationHash
            instance.isSought = request.acceptsConnections
            instance.isDraining = request.isDraining
            instance.processes.insert(process)
            instances[request.instance] = instance
        }
        return .issued(
            IssuedCertificate(
                chain: CertificateChain(leaf: leaf, issuer: domain.issuerCertificate),
                bundle: domain.bundle, policyHead: policyHead ?? .initial(of: domain.bundle.id),
                discoveryKey: domain.discoveryKey))
    }

    /// Returns why the request must be refused and how to fix that, or nil if it is acceptable.
    private func reasonToRefuseCertificate(
        for request: IssuerRequest, userID: UInt32, keyMaterial domain: IssuerKeyMaterial, at now: WallTime
    ) -> String? {
        let issuer = domain.issuerCertificate
        guard now < issuer.notAfter, now >= issuer.notBefore else {
            return
                "the issuer's certificate isn't valid at the current time (Unix time \(now.seconds)): check"
                + " the clock, or run `mesh check` to see how to renew it"
        }
        switch request.subject {
        case .host(let host):
            guard userID == ownUserID else {
                return "user \(userID) may not request a certificate for host \(host)"
            }
            guard issuer.subject == .host(host) else {
                return "this issuer may not issue a certificate for host \(host), only for"
                    + " \(issuer.subject?.displayName ?? "none")"
            }
            return nil
        case .workload(let workload):
            let isOwn = userID == ownUserID || (isSystem && userID == 0)
            guard
                isOwn || isWorkloadNameGranted(workload, toUser: userID)
                    || userNames?.permits(workload, userID: userID) == true
            else {
                if let userNames { return userNames.refusalMessage(of: workload, userID: userID) }
                return "user \(userID) may not run as \(workload) here: start it with mesh-launch as root, or"
                    + " use that user's own mesh"
            }
            guard issuer.names.contains(where: { $0.matches(workload) }) else {
                return "this host's issuer may not issue a certificate for \(workload)"
            }
            return instanceConflictReason(for: request, workload: workload)
        }
    }

    private func instanceConflictReason(for request: IssuerRequest, workload: WorkloadName) -> String? {
        guard let known = instances[request.instance] else {
            guard instances.count < instancesMaximum else {
                return "too many running instances (limit \(instancesMaximum))"
            }
            let other = instances.first {
                $0.value.workload == workload && $0.value.configurationHash != request.configurationHash
                    && ($0.value.isSought || request.acceptsConnections) && !$0.value.hasJoined
                    && !$0.value.isDraining
            }
            guard let other, !request.joins else { return nil }
            return "\(workload) is already running with a different configuration (instance"
                + " \(other.key.bytes.prefix(8).hex)): stop that instance, use the same configuration"
                + " for both, or start the new instance with --join"
        }
        guard known.workload == workload else {
            return
                "instance \(request.instance) belongs to \(known.workload) and cannot change to \(workload)"
        }
        return nil
    }

    private func makeCertificateContents(
        for request: IssuerRequest, userID: UInt32, keyMaterial domain: IssuerKeyMaterial, at now: WallTime,
        serial: UInt64
    ) -> CertificateContents {
        let issuer = domain.issuerCertificate
        let isHost = if case .host = request.subject { true } else { false }
        var contents = CertificateContents(
            kind: isHost ? .host : .leaf, trustDomain: domain.bundle.trustDomain,
            subject: request.subject, signingKey: request.signingKey,
            notBefore: now - Limits.certificateBackdating,
            notAfter: min(now + leafLifetime, issuer.notAfter), serial: serial)
        contents.instance = request.instance
        contents.staticKey = request.staticKey
        contents.labels = request.labels
        guard case .workload(let workload) = request.subject else {
            contents.topics = [TopicName.hosts]
            return contents
        }
        contents.workloadVersion = request.workloadVersion
        contents.executable = attestedExecutable(for: request, workload: workload, userID: userID)
        guard request.isNamed else { return contents }
        if request.serves { contents.topics = [TopicName.serviceTopic(for: workload)] }
        if let slot = request.replicaSlot {
            contents.topics += [
                TopicName.stateTopic(for: workload),
                TopicName.channelsTopic(forNamespace: workload.namespace),
            ]
            contents.replica = .init(
                group: ReplicaGroupID.forEventualState(of: workload, in: domain.bundle.id), slot: slot)
        }
        return contents
    }

    // MARK: Grants and process exits

    private func isWorkloadNameGranted(_ workload: WorkloadName, toUser userID: UInt32) -> Bool {
        isSystem && grants.keys.contains { $0.userID == userID && $0.workload == workload }
    }

    /// Returns the certificate field with the executable's digest. The issuer attests to the digest only if a root launcher has
    /// granted the workload name to this user for the same executable. The request alone isn't proof, because the user's own
    /// processes, including the sidecar, could claim any digest.
    private func attestedExecutable(
        for request: IssuerRequest, workload: WorkloadName, userID: UInt32
    ) -> CertificateContents.AttestedExecutable? {
        guard let digest = request.executableDigest else { return nil }
        let said = GrantedExecutable(digest: digest, interpreter: request.interpreter)
        let isGranted =
            isSystem && userID != 0
            && grants.keys.contains {
                $0.userID == userID && $0.workload == workload && $0.executable == said
            }
        return .init(
            digest: digest, attested: isGranted ? .issuer : .own, interpreter: request.interpreter)
    }

    /// Records that a user may request certificates for a workload name. Returns the reason if this permission is refused, or nil
    /// if it is recorded.
    package mutating func recordGrantOrReturnRefusal(
        _ grant: RunAsWorkloadGrant, from process: RequesterProcess, userID: UInt32
    ) -> String? {
        guard isSystem else {
            return "only root's issuer can grant workload names to other users"
        }
        guard userID == 0 else {
            return "only root may grant the name \(grant.workload) to user \(grant.userID)"
        }
        guard grants[grant] != nil || grants.count < grantsMaximum else {
            return "too many granted workload names (limit \(grantsMaximum))"
        }
        grants[grant, default: []].insert(process)
        return nil
    }

    /// Handles a process's exit. Forgets each instance that has no other process, and each permission to use a workload name that
    /// no other process has given.
    package mutating func handleProcessExit(_ process: RequesterProcess) {
        for (id, instance) in instances where instance.processes.contains(process) {
            instances[id]?.processes.remove(process)
            if instance.processes.count == 1 { instances[id] = nil }
        }
        for (grant, processes) in grants where processes.contains(process) {
            grants[grant] = processes.count == 1 ? nil : processes.subtracting([process])
        }
    }
}

extension IssuerRequest {
    fileprivate var acceptsConnections: Bool { serves || replicaSlot != nil }
}

extension SPIFFEIdentity.Subject {
    fileprivate var displayName: String {
        switch self {
        case .workload(let name): "\(name)"
        case .host(let host): "host \(host)"
        }
    }
}
