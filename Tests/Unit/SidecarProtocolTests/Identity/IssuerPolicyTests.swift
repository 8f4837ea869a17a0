import Identity
import Primitives
import Testing

@Suite("Issuer policy")
struct IssuerPolicyTests {
    let trust: TrustFixture
    let domain: IssuerKeyMaterial
    let own: UInt32 = 1000

    init() throws {
        trust = try TrustFixture()
        domain = IssuerKeyMaterial(
            bundle: trust.bundle, discoveryKey: trust.discoveryKey, issuerKey: trust.issuerKeys,
            issuerCertificate: trust.issuer, rootKey: nil)
    }

    func request(
        _ name: String = "web", seed: UInt8 = 1, isNamed: Bool = true, serves: Bool = true,
        configuration: UInt8 = 0, joins: Bool = false
    ) throws -> IssuerRequest {
        IssuerRequest(
            subject: .workload(try WorkloadName(namespace: "default", name: name)), isNamed: isNamed,
            instance: TrustFixture.instance(seed), staticKey: TrustFixture.exchange(seed).publicKey,
            signingKey: TrustFixture.signing(seed).publicKey, workloadVersion: "1.2",
            configurationHash: [UInt8](repeating: configuration, count: 32), joins: joins,
            serves: serves, executableDigest: [UInt8](repeating: 0xEE, count: 32),
            labels: ["tier": "front"])
    }

    func ask(
        _ policy: inout CertificateIssuancePolicy, _ request: IssuerRequest, process: UInt64 = 1,
        userID: UInt32 = 1000, at now: WallTime = TrustFixture.now
    ) -> IssuerResponse {
        policy.issueOrRefuseCertificate(
            request, from: CertificateIssuancePolicy.RequesterProcess(number: process), userID: userID,
            domain: domain, at: now,
            serial: 42)
    }

    @Test("a leaf says what was asked, lives an hour, and is believed")
    func issues() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        guard case .issued(let issued) = ask(&policy, try request()) else {
            Issue.record("refused")
            return
        }
        let leaf = issued.chain.leaf
        #expect(leaf.notBefore == TrustFixture.now - Limits.certificateBackdating)
        #expect(leaf.notAfter == TrustFixture.now + Limits.leafLifetime)
        #expect(leaf.serial == 42)
        #expect(leaf.topics == ["svc/default/web"])
        #expect(leaf.workloadVersion == "1.2")
        #expect(leaf.labels == ["tier": "front"])
        #expect(leaf.executable?.attested == .own)
        #expect(issued.policyHead == PolicyEpochAndHash.initial(of: trust.bundle.id))
        #expect(issued.discoveryKey == trust.discoveryKey)
        let verified = try trust.bundle.verify(
            issued.chain, at: TrustFixture.now, staticKey: TrustFixture.exchange(1).publicKey)
        #expect(verified.identity.description == "spiffe://local-00c0ffee/ns/default/w/web")
    }

    @Test("an unnamed or non-serving workload gets a certificate without topics")
    func withholdsTopics() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        for (seed, request) in [
            (2, try request("a", seed: 2, isNamed: false)), (3, try request("b", seed: 3, serves: false)),
        ] {
            guard case .issued(let issued) = ask(&policy, request, process: UInt64(seed)) else {
                Issue.record("refused")
                continue
            }
            #expect(issued.chain.leaf.topics.isEmpty)
        }
    }

    @Test("a leaf never outlives its issuer, and an issuer that has ended issues nothing")
    func issuerEnds() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        let end = trust.issuer.notAfter
        guard case .issued(let issued) = ask(&policy, try request(), at: end - .seconds(60)) else {
            Issue.record("refused")
            return
        }
        #expect(issued.chain.leaf.notAfter == end)
        for now in [end, trust.issuer.notBefore - .milliseconds(1)] {
            guard case .refused(let reason) = ask(&policy, try request(), at: now) else {
                Issue.record("issued")
                continue
            }
            #expect(reason.contains("isn't valid at the current time"))
        }
    }

    @Test("a second live instance needs the same configuration, or to join")
    func secondInstance() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        #expect(isIssued(ask(&policy, try request(seed: 1, configuration: 7), process: 1)))
        let other = ask(&policy, try request(seed: 2, configuration: 8), process: 2)
        guard case .refused(let reason) = other else {
            Issue.record("issued")
            return
        }
        #expect(reason.contains("--join") && reason.contains("0101010101010101"))
        #expect(isIssued(ask(&policy, try request(seed: 3, configuration: 7), process: 3)))
        #expect(isIssued(ask(&policy, try request(seed: 4, configuration: 8, joins: true), process: 4)))
        #expect(isIssued(ask(&policy, try request("db", seed: 5, configuration: 8), process: 5)))
        // A reloaded configuration is no second instance.
        #expect(isIssued(ask(&policy, try request(seed: 1, configuration: 9), process: 1)))
    }

    @Test("instances that neither serve nor keep state may differ, until one does")
    func callersDiffer() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        for seed in UInt8(1)...3 {
            let run = try request("cron", seed: seed, serves: false, configuration: seed)
            #expect(isIssued(ask(&policy, run, process: UInt64(seed))))
        }
        #expect(!isIssued(ask(&policy, try request("cron", seed: 4, configuration: 4), process: 4)))
        var supervisor = try request("cron", seed: 5, serves: false, configuration: 5)
        supervisor.replicaSlot = 0
        #expect(!isIssued(ask(&policy, supervisor, process: 5)))
        for process in UInt64(1)...3 {
            policy.handleProcessExit(CertificateIssuancePolicy.RequesterProcess(number: process))
        }
        #expect(isIssued(ask(&policy, supervisor, process: 5)))
        #expect(!isIssued(ask(&policy, try request("cron", seed: 6, serves: false), process: 6)))
    }

    @Test("an instance started with --join doesn't block a restart of the original configuration")
    func joinedKeepsNobodyOut() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        #expect(isIssued(ask(&policy, try request(seed: 1, configuration: 1), process: 1)))
        #expect(isIssued(ask(&policy, try request(seed: 2, configuration: 2, joins: true), process: 2)))
        #expect(!isIssued(ask(&policy, try request(seed: 3, configuration: 2), process: 3)))
        policy.handleProcessExit(CertificateIssuancePolicy.RequesterProcess(number: 1))
        #expect(isIssued(ask(&policy, try request(seed: 4, configuration: 1), process: 4)))
    }

    @Test("a runner's instances change one after the other, and keep others out all the same")
    func keptInstancesDiffer() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        func kept(_ seed: UInt8, configuration: UInt8, joins: Bool) throws -> IssuerRequest {
            var request = try request(seed: seed, configuration: configuration, joins: joins)
            request.isKept = true
            return try IssuerRequest(canonical: request.signed(by: TrustFixture.signing(seed)))
        }
        #expect(isIssued(ask(&policy, try kept(1, configuration: 1, joins: false), process: 1)))
        #expect(isIssued(ask(&policy, try kept(2, configuration: 1, joins: true), process: 2)))
        policy.handleProcessExit(CertificateIssuancePolicy.RequesterProcess(number: 1))
        #expect(isIssued(ask(&policy, try kept(3, configuration: 2, joins: true), process: 3)))
        policy.handleProcessExit(CertificateIssuancePolicy.RequesterProcess(number: 2))
        #expect(!isIssued(ask(&policy, try request(seed: 4, configuration: 1), process: 4)))
        // Nor does the first one of a runner come beside one that somebody has started.
        #expect(!isIssued(ask(&policy, try kept(5, configuration: 1, joins: false), process: 5)))
    }

    @Test("an instance whose program has exited doesn't keep another configuration out")
    func drainingInstance() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        var first = try request(seed: 1, configuration: 1)
        #expect(isIssued(ask(&policy, first, process: 1)))
        #expect(!isIssued(ask(&policy, try request(seed: 2, configuration: 2), process: 2)))
        first.isDraining = true
        #expect(isIssued(ask(&policy, first, process: 1)))
        #expect(isIssued(ask(&policy, try request(seed: 2, configuration: 2), process: 2)))
    }

    @Test("a name is free again when every process of its instances has ended")
    func nameIsFreed() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        #expect(isIssued(ask(&policy, try request(seed: 1, configuration: 7), process: 1)))
        #expect(isIssued(ask(&policy, try request(seed: 1, configuration: 7), process: 2)))
        let rival = try request(seed: 2, configuration: 8)
        policy.handleProcessExit(CertificateIssuancePolicy.RequesterProcess(number: 1))
        #expect(!isIssued(ask(&policy, rival, process: 3)))
        policy.handleProcessExit(CertificateIssuancePolicy.RequesterProcess(number: 2))
        #expect(isIssued(ask(&policy, rival, process: 3)))
    }

    @Test("an instance can't change its name")
    func keepsName() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        #expect(isIssued(ask(&policy, try request("web", seed: 1))))
        #expect(!isIssued(ask(&policy, try request("db", seed: 1))))
    }

    @Test("a user's issuer refuses all other users, including root", arguments: [0, 1001] as [UInt32])
    func otherUser(userID: UInt32) throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        #expect(!isIssued(ask(&policy, try request(), userID: userID)))
        let grant = RunAsWorkloadGrant(
            userID: userID, workload: try WorkloadName(namespace: "default", name: "web"))
        #expect(policy.recordGrantOrReturnRefusal(grant, from: .init(number: 9), userID: 0) != nil)
        #expect(!isIssued(ask(&policy, try request(), userID: userID)))
    }

    @Test("in system mode a user may be what root's launcher grants, as long as that lives")
    func systemMode() throws {
        var policy = CertificateIssuancePolicy(ownUserID: 0, isSystem: true)
        let launcher = CertificateIssuancePolicy.RequesterProcess(number: 9)
        let web = RunAsWorkloadGrant(
            userID: 1001, workload: try WorkloadName(namespace: "default", name: "web"))
        #expect(policy.recordGrantOrReturnRefusal(web, from: launcher, userID: 1001) != nil)
        #expect(!isIssued(ask(&policy, try request(), userID: 1001)))
        #expect(policy.recordGrantOrReturnRefusal(web, from: launcher, userID: 0) == nil)
        #expect(isIssued(ask(&policy, try request(), userID: 1001)))
        #expect(!isIssued(ask(&policy, try request("db", seed: 2), userID: 1001)))
        #expect(!isIssued(ask(&policy, try request("web", seed: 3), userID: 1002)))
        #expect(isIssued(ask(&policy, try request("db", seed: 4), userID: 0)))
        policy.handleProcessExit(launcher)
        #expect(!isIssued(ask(&policy, try request(), userID: 1001)))
    }

    @Test("an issuer names its own host, and no other")
    func hosts() throws {
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        for (host, isAllowed) in [("host-a", true), ("host-b", false)] {
            var host = try {
                var request = try request()
                request.subject = .host(host)
                return request
            }()
            host.labels = [:]
            #expect(isIssued(ask(&policy, host)) == isAllowed)
            #expect(!isIssued(ask(&policy, host, userID: 0)))
        }
    }

    @Test("an issuer whose certificate doesn't match the name says so")
    func names() throws {
        let narrow = try TrustFixture(names: ["default/db"])
        let domain = IssuerKeyMaterial(
            bundle: narrow.bundle, discoveryKey: narrow.discoveryKey, issuerKey: narrow.issuerKeys,
            issuerCertificate: narrow.issuer, rootKey: nil)
        var policy = CertificateIssuancePolicy(ownUserID: own, isSystem: false)
        for (name, isAllowed) in [("db", true), ("web", false)] {
            let answer = policy.issueOrRefuseCertificate(
                try request(name, seed: isAllowed ? 1 : 2), from: .init(number: 1), userID: own,
                domain: domain, at: TrustFixture.now, serial: 1)
            #expect(isIssued(answer) == isAllowed)
        }
    }

    @Test("instances and grants are refused past their limits")
    func limits() throws {
        var policy = CertificateIssuancePolicy(
            ownUserID: 0, isSystem: true, instancesMaximum: 2, grantsMaximum: 2)
        for seed in 1...3 as ClosedRange<UInt8> {
            let name = "w\(seed)"
            let answer = ask(&policy, try request(name, seed: seed), process: UInt64(seed), userID: 0)
            #expect(isIssued(answer) == (seed <= 2))
            let workload = try WorkloadName(namespace: "default", name: name)
            let refusal = policy.recordGrantOrReturnRefusal(
                RunAsWorkloadGrant(userID: 7, workload: workload), from: .init(number: 9), userID: 0)
            #expect((refusal == nil) == (seed <= 2))
        }
        policy.handleProcessExit(CertificateIssuancePolicy.RequesterProcess(number: 1))
        #expect(isIssued(ask(&policy, try request("w3", seed: 3), process: 3, userID: 0)))
    }

    @Test("the next issuer takes over names and grants of processes that live")
    func restores() throws {
        var first = CertificateIssuancePolicy(ownUserID: 0, isSystem: true)
        let sidecar = CertificateIssuancePolicy.RequesterProcess(number: 1)
        let launcher = CertificateIssuancePolicy.RequesterProcess(number: 2)
        #expect(isIssued(ask(&first, try request(configuration: 7), process: 1, userID: 0)))
        let db = RunAsWorkloadGrant(
            userID: 1001, workload: try WorkloadName(namespace: "default", name: "db"))
        #expect(first.recordGrantOrReturnRefusal(db, from: launcher, userID: 0) == nil)
        let saved = [sidecar, launcher].enumerated().map { index, process in
            let (instances, grants) = first.instancesAndGrants(heldBy: process)
            return SavedProcessAuthorizations(
                processID: Int32(100 + index), startTime: 5, instances: instances, grants: grants)
        }
        let read = try SavedProcessAuthorizations.rebuild(fromLog: saved.flatMap(\.lines))
        #expect(Set(read.rights) == Set(saved) && !read.isTorn)
        var second = CertificateIssuancePolicy(ownUserID: 0, isSystem: true)
        for (rights, process) in zip(saved, [sidecar, launcher]) {
            second.restoreInstancesAndGrants(rights, to: process)
        }
        #expect(!isIssued(ask(&second, try request(seed: 2, configuration: 8), process: 3, userID: 0)))
        #expect(isIssued(ask(&second, try request("db", seed: 3), process: 4, userID: 1001)))
        second.handleProcessExit(sidecar)
        #expect(isIssued(ask(&second, try request(seed: 2, configuration: 8), process: 3, userID: 0)))
    }

    @Test("an executable is attested by the issuer only where root's launcher said the same for another user")
    func attested() throws {
        let digest = [UInt8](repeating: 7, count: 32)
        let python = try #require(ScriptInterpreter(path: "/usr/bin/python3", digest: digest))
        let said = GrantedExecutable(digest: digest, interpreter: python)
        let workload = try WorkloadName(namespace: "default", name: "db")
        func attested(
            _ granted: GrantedExecutable?, _ asked: GrantedExecutable, userID: UInt32 = 1001
        ) throws -> CertificateContents.AttestedExecutable? {
            var policy = CertificateIssuancePolicy(ownUserID: 0, isSystem: true)
            let grant = RunAsWorkloadGrant(userID: userID, workload: workload, executable: granted)
            #expect(policy.recordGrantOrReturnRefusal(grant, from: .init(number: 1), userID: 0) == nil)
            var request = try request("db", seed: 3)
            request.executableDigest = asked.digest
            request.interpreter = asked.interpreter
            guard case .issued(let issued) = ask(&policy, request, process: 4, userID: userID) else {
                Issue.record("not issued")
                return nil
            }
            return issued.chain.leaf.executable
        }
        #expect(try attested(said, said)?.attested == .issuer)
        #expect(try attested(said, said)?.interpreter == python)
        #expect(try attested(nil, said)?.attested == .own)
        #expect(try attested(said, GrantedExecutable(digest: digest, interpreter: nil))?.attested == .own)
        let other = GrantedExecutable(digest: [UInt8](repeating: 8, count: 32), interpreter: python)
        #expect(try attested(said, other)?.attested == .own)
        // Of root's own workloads the issuer knows no more than they say.
        #expect(try attested(said, said, userID: 0)?.attested == .own)
    }

    @Test("a system-wide issuer gives root any name, and other users only the names in its users file")
    func sharedNode() throws {
        var policy = CertificateIssuancePolicy(ownUserID: 990, isSystem: true)
        #expect(!isIssued(ask(&policy, try request(), userID: 1001)))
        policy.userNames = try UserWorkloadRules(
            parsing: "ann default/web", accounts: [1001: "ann", 1002: "bob"])
        #expect(isIssued(ask(&policy, try request(), userID: 1001)))
        #expect(isIssued(ask(&policy, try request("api", seed: 2), process: 2, userID: 0)))
        let answer = ask(&policy, try request(seed: 3), process: 3, userID: 1002)
        guard case .refused(let reason) = answer else {
            Issue.record("bob got ann's name")
            return
        }
        #expect(reason.contains("`bob default/web` to /etc/mesh/users"))
    }

    @Test("grants are read back; nothing else is taken for one")
    func grantEncoding() throws {
        let grant = RunAsWorkloadGrant(userID: 1001, workload: try WorkloadName(namespace: "a", name: "b"))
        #expect(RunAsWorkloadGrant(canonical: grant.encoded()) == grant)
        let digest = [UInt8](repeating: 7, count: 32)
        for interpreter in [nil, ScriptInterpreter(path: "/bin/sh", digest: nil)] {
            var attested = grant
            attested.executable = GrantedExecutable(digest: digest, interpreter: interpreter)
            #expect(RunAsWorkloadGrant(canonical: attested.encoded()) == attested)
        }
        #expect(RunAsWorkloadGrant(canonical: try request().signed(by: TrustFixture.signing(1))) == nil)
        for count in 0..<grant.encoded().count {
            #expect(RunAsWorkloadGrant(canonical: Array(grant.encoded().prefix(count))) == nil)
        }
    }

    private func isIssued(_ answer: IssuerResponse) -> Bool {
        if case .issued = answer { true } else { false }
    }
}
