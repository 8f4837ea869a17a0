import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol

struct PolicyShow: Command {
    static let configuration = CommandConfiguration(
        commandName: "show",
        abstract: "Print the current policy in the format that mesh policy apply accepts.",
        discussion: """
            A leading comment shows the policy's version (epoch and hash), its signer, and any local \
            sidecars that report a different version.
            Exit codes: 0 success; 1 the policy is missing or unreadable, or a local sidecar reports a \
            different version.
            """)

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let all = try StoredPolicyReader.allPolicies(paths)
        let held = all.validPolicies
        guard let policy = held.first, let document = PolicyDocument.mergeConcurrentPolicies(held) else {
            return CommandOutput(
                text: options.json
                    ? "\(JSON.object(["epoch": .number(0), "hash": .null]))\n"
                    : "There is no signed policy yet: only each workload's own configuration applies.\n",
                exitCode: 1)
        }
        let others = try Instance.allRunning(in: paths).filter { $0.policyHead != all.first?.head }
        let exitCode: Int32 = others.isEmpty ? 0 : 1
        if options.json {
            return CommandOutput(
                text: "\(makePolicyJSON(policy, document: document, instances: others))\n", exitCode: exitCode
            )
        }
        var head = """
            # epoch \(policy.head.epoch), \(policy.head.hash.hex)
            # issued \(WallTime.rfc3339(seconds: Int(policy.document.issuedAt.seconds))) with the key \
            \(policy.certificate.signingKey.keyID.hex), certified until \
            \(WallTime.rfc3339(seconds: Int(policy.certificate.notAfter.seconds)))

            """
        for policy in held.dropFirst() {
            head +=
                "# merged with epoch \(policy.head.epoch), \(policy.head.hash.hex), which was signed "
                + "independently with the key \(policy.certificate.signingKey.keyID.hex)\n"
        }
        for policy in all where !held.contains(policy) {
            head +=
                "# epoch \(policy.head.epoch) no longer applies: the host that signed it was removed\n"
        }
        for instance in others {
            let stated = instance.policyHead.map { "\($0)" } ?? "none"
            head += Table.sanitized("# \(instance.workload) (\(instance.label)) reports \(stated)") + "\n"
        }
        return CommandOutput(text: head + PolicyText.fileText(document), exitCode: exitCode)
    }

    private func makePolicyJSON(
        _ policy: SignedPolicy, document: PolicyDocument, instances others: [Instance]
    ) -> JSON {
        .object([
            "epoch": .number("\(policy.head.epoch)"), "hash": .text(policy.head.hash.hex),
            "issued_at": .text(WallTime.rfc3339(seconds: Int(policy.document.issuedAt.seconds))),
            "key_id": .text(policy.certificate.signingKey.keyID.hex),
            "mode": .text(document.mode.name), "unmatched": .text(document.unmatched.name),
            "discover": .text(document.discovery.name),
            "rules": .list(document.allRules.map { .text(PolicyText.ruleText($0)) }),
            "revocations": .list(
                document.revocations.map {
                    .object(["subject": .text($0.subject.description), "reason": .text($0.reason)])
                }),
            "locks": .list(document.locks.map(\.json)),
            "freshness_keys": .list(document.freshnessKeys.map { .text($0.bytes.hex) }),
            "elsewhere": .list(
                others.map {
                    .object([
                        "workload": .text($0.workload), "instance": .text($0.id),
                        "head": $0.policyHead.map { .text("\($0.epoch)/\($0.hash.hex)") } ?? .null,
                    ])
                }),
        ]).addingMembers(
            document.links.isEmpty
                ? [:]
                : ["linked_pools": .list(Set(document.links.map(\.pool.description)).sorted().map(JSON.text))]
        )
    }
}

extension PolicyLock {
    var json: JSON {
        .object([
            "identity": .text(pattern.description),
            "until": .text(WallTime.rfc3339(seconds: Int(until.seconds))), "reason": .text(reason),
        ])
    }
}

extension Instance {
    /// The version counter and hash of the access policy that the instance's sidecar enforces, or nil if the sidecar reports none.
    var policyHead: PolicyEpochAndHash? {
        let head = report["policy_head"]
        guard let epoch = head["epoch"].integer.flatMap({ UInt64(exactly: $0) }),
            let hash = head["hash"].text.flatMap({ [UInt8](hex: $0) })
        else { return nil }
        return PolicyEpochAndHash(epoch: epoch, hash: hash)
    }
}
