// Checks that this host's sidecars all enforce the same signed policy, and can continue to do so.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum PolicyChecks {
    static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        do throws(CommandError) {
            let held = try StoredPolicyReader.allPolicies(paths)
            let instances = try Instance.allRunning(in: paths)
            let standing = held.validPolicies
            let own =
                [PolicyChecks.currentPolicyFinding(standing.first)]
                + (standing.count > 1 ? [findingForDivergentPolicies(standing)] : [])
                + checkSigningKey(paths)
            let ignored: CheckFinding? = try RequestRuleCompatibility.messageNamingIncompatibleHosts(
                for: standing.flatMap(\.document.allRules), paths: paths, instances: instances
            ).map {
                .error("request rules", $0, fix: RequestRuleCompatibility.fix)
            }
            return try own + (ignored.map { [$0] } ?? [])
                + ForwardedPortHTTPRuleChecks.findUnenforcedRules(instances, paths)
                + instances.compactMap { problemWithSidecarPolicy(of: $0, hostPolicies: held) }
        } catch {
            return [.error("policy", error.what, fix: error.fix)]
        }
    }

    private static func currentPolicyFinding(_ policy: SignedPolicy?) -> CheckFinding {
        guard let policy else { return .ok("policy", "none; only each workload's own configuration applies") }
        let document = policy.document
        return .ok(
            "policy",
            "epoch \(policy.head.epoch), \(document.mode.name), \(document.ruleCount) rules, unmatched"
                + " \(document.unmatched.name), \(document.locks.count) locks")
    }

    /// Reports that several independently signed policies are in force. For example, the signing hosts were out of contact with
    /// each other, or an unauthorized person has a signing key.
    private static func findingForDivergentPolicies(_ held: [SignedPolicy]) -> CheckFinding {
        let signers = held.map { "\($0.head.epoch) with key \($0.certificate.signingKey.keyID.hex)" }
        return .note(
            "policies",
            "several independently signed policies are in force: \(signers.joined(separator: ", "))",
            fix: "verify the keys (mesh hosts --json); the next mesh policy lock, unlock or apply merges "
                + "the policies"
        )
    }

    /// Checks the certificate of the policy signing key, if this host has that key.
    private static func checkSigningKey(_ paths: MeshPaths) -> [CheckFinding] {
        guard FileStatus(paths.policyKeyFile) != nil else { return [] }
        do throws(CommandError) {
            let key = try PolicyKey.loadInstalled(paths)
            let end = Int(key.certificate.notAfter.seconds)
            let text = "certified until \(WallTime.rfc3339(seconds: end))"
            let left = end - WallTime.currentSeconds()
            let life = end - Int(key.certificate.notBefore.seconds)
            guard left * 3 > life else {
                return [.note("policy key", text, fix: "renew its certificate: mesh trust policy-key")]
            }
            return [.ok("policy key", text)]
        } catch {
            return [.note("policy key", error.what, fix: error.fix)]
        }
    }

    /// Returns a problem with the policy that an instance's sidecar enforces. Returns nil if there is none, or if the sidecar
    /// didn't respond.
    private static func problemWithSidecarPolicy(of instance: Instance, hostPolicies held: [SignedPolicy])
        -> CheckFinding?
    {
        let subject = "\(instance.workload) (\(instance.label)) policy"
        let report = instance.report["policy"]
        guard case .success = instance.status else { return nil }
        if report["conflict"].bool == true, !held.allSatisfy(\.document.hasLedger) || held.count < 2 {
            return .error(
                subject,
                "two policies of epoch \(instance.policyHead?.epoch ?? 0) conflict: "
                    + "they have the same version number but different contents",
                fix: "replace both with a new policy: mesh policy apply FILE")
        }
        if report["revoked"].bool == true {
            return .error(
                subject, "its certificate is revoked",
                fix: "stop the workload, or apply a policy without the revocation")
        }
        if report["behind"].bool == true {
            return .error(
                subject, "the policy that its certificate requires is missing, so all its traffic is blocked",
                fix: "connect to a node that has the policy, or sign a newer policy")
        }
        if report["freshness"].bool == true, report["fresh_for_ms"].integer ?? 0 <= 0 {
            return .error(
                subject,
                "the policy requires a periodic signed heartbeat, but the workload has "
                    + "no fresh beacon, so all its traffic is blocked",
                fix: "run mesh policy beacon on the host that has the beacon key")
        }
        guard let policy = held.first, let head = instance.policyHead, head != policy.head else { return nil }
        return .note(
            subject,
            "policy versions differ: the sidecar enforces \(head), but this host's node has \(policy.head)",
            fix: "if this persists, see its sidecar.log")
    }
}
