// The issuer's rules for which process gets which certificate.
//
// Theory of operation
//
//   The kernel says which user asks. An issuer serves its own user, who may take any name: inside one
//   user names are no boundary. In system mode (root's) it also serves the users that a
//   launcher of root's has granted a name to, for as long as that launcher lives. Where it serves all users of the host,
//   a file of root's says which names are whose (UserNames).
//
//   An instance is live while a process lives that was given a certificate for it. Where an instance of a name
//   serves or keeps state, a second live one needs the same configuration, or `--join`: callers and
//   replicas take them for equal. Instances that only call may differ as they like, and one that joined keeps
//   nobody out. Renewing one's own is neither.
//
//   A managed workload changes one instance after the other, so that for a while two versions of one name run here.
//   Such an instance joins, too, and keeps others out all the same.
//
//   A certificate says of an executable what the asker says (`self`), unless root's launcher said the same
//   with its grant: then it is the issuer's word.
//
//   A workload whose name was made up by its launcher gets a certificate without the right to announce
//   itself: it may call, and nobody can find it.

import Primitives

package struct IssuerPolicy: Sendable {
    /// A process, by the number that the shell watches it under.
    package struct Process: Hashable, Sendable {
        package let number: UInt64
        package init(number: UInt64) { self.number = number }
    }

    struct Instance: Sendable {
        var workload: WorkloadName
        var configurationHash: [UInt8] = []
        /// Others may connect to the instance: it serves, or keeps state.
        var isSought = false
        /// Somebody started it by `--join`.
        var hasJoined = false
        var isDraining = false
        var processes: Set<Process> = []
    }

    private let ownUserID: UInt32
    let isSystem: Bool
    private let leafLifetime: MonotonicTime.Duration
    let instancesMaximum: Int
    let grantsMaximum: Int
    /// The newest policy that the issuer knows, as persisted; it goes with each certificate, so that a
    /// new sidecar can't be given an older one. Nil before the first.
    package var policyHead: PolicyHead?
    /// Where all users of the host are served: which user may run which workloads. Nil where only their own launchers' grants
    /// count.
    package var userNames: UserNames?
    var instances: [InstanceID: Instance] = [:]
    var grants: [IssuerGrant: Set<Process>] = [:]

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

    /// - Parameters:
    ///   - userID: the asking process's, as the kernel says.
    ///   - serial: random.
    package mutating func answer(
        _ request: IssuerRequest, from process: Process, userID: UInt32, domain: IssuerDomain,
        at now: WallTime, serial: UInt64
    ) -> IssuerAnswer {
        if let reason = refusal(of: request, userID: userID, domain: domain, at: now) {
            return .refused(reason)
        }
        let leaf: Certificate
        do {
            leaf = try contents(for: request, userID: userID, domain: domain, at: now, serial: serial)
                .signed(by: domain.issuerKey)
        } catch {
            return .refused("cannot issue a certificate for \(request.subject.spelling): \(error)")
        }
        if case .workload(let workload) = request.subject {
            var instance =
                instances[request.instance]
                ?? Instance(workload: workload, hasJoined: request.joins && !request.isKept)
            instance.configurationHash = request.configurationHash
            instance.isSought = request.isSought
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

    /// Why the request is refused, and what to do about it; nil where it isn't.
    private func refusal(
        of request: IssuerRequest, userID: UInt32, domain: IssuerDomain, at now: WallTime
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
                    + " \(issuer.subject?.spelling ?? "none")"
            }
            return nil
        case .workload(let workload):
            let isOwn = userID == ownUserID || (isSystem && userID == 0)
            guard
                isOwn || isGranted(workload, to: userID)
                    || userNames?.permits(workload, userID: userID) == true
            else {
                if let userNames { return userNames.refusal(of: workload, userID: userID) }
                return "user \(userID) may not run as \(workload) here: start it with mesh-launch as root, or"
                    + " use that user's own mesh"
            }
            guard issuer.names.contains(where: { $0.matches(workload) }) else {
                return "this host's issuer may not issue a certificate for \(workload)"
            }
            return conflict(of: request, workload)
        }
    }

    private func conflict(of request: IssuerRequest, _ workload: WorkloadName) -> String? {
        guard let known = instances[request.instance] else {
            guard instances.count < instancesMaximum else {
                return "too many running instances (limit \(instancesMaximum))"
            }
            let other = instances.first {
                $0.value.workload == workload && $0.value.configurationHash != request.configurationHash
                    && ($0.value.isSought || request.isSought) && !$0.value.hasJoined && !$0.value.isDraining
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

    private func contents(
        for request: IssuerRequest, userID: UInt32, domain: IssuerDomain, at now: WallTime, serial: UInt64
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
        contents.executable = executable(of: request, workload, userID: userID)
        guard request.isNamed else { return contents }
        if request.serves { contents.topics = [TopicName.service(workload)] }
        if let slot = request.replicaSlot {
            contents.topics += [TopicName.state(workload), TopicName.channels(workload.namespace)]
            contents.replica = .init(
                group: ReplicaGroup.eventual(of: workload, in: domain.bundle.id), slot: slot)
        }
        return contents
    }

    // MARK: Grants and ends

    private func isGranted(_ workload: WorkloadName, to userID: UInt32) -> Bool {
        isSystem && grants.keys.contains { $0.userID == userID && $0.workload == workload }
    }

    /// The issuer attests to an executable only where root's launcher has said what it executes for another user: that
    /// user's own processes, its sidecar among them, could say anything.
    private func executable(
        of request: IssuerRequest, _ workload: WorkloadName, userID: UInt32
    ) -> CertificateContents.Executable? {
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

    /// - Returns: why the grant isn't taken; nil where it is.
    package mutating func take(
        _ grant: IssuerGrant, from process: Process, userID: UInt32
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

    /// The process has exited: it no longer keeps its instances live, and its grants end.
    package mutating func ended(_ process: Process) {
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
    fileprivate var isSought: Bool { serves || replicaSlot != nil }
}

extension SPIFFEIdentity.Subject {
    fileprivate var spelling: String {
        switch self {
        case .workload(let name): "\(name)"
        case .host(let host): "host \(host)"
        }
    }
}
