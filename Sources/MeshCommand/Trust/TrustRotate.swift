import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct TrustRotate: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "rotate", abstract: "Replace the domain's root, in three stages.",
        discussion: """
            Run add to add a new root, sign to sign the issuer's certificate with it, and remove to remove \
            the old root. Each stage first checks the workloads running on this host, and fails if any would \
            be cut off. It then renews their certificates without interrupting flows. mesh trust show prints \
            the current stage.

            A local domain's root is on this host. Other domains keep their root in an offline directory \
            (--root). For those, add and remove write a bundle to install on each host with mesh trust \
            install. After sign, renew each host's issuer with mesh trust request, sign and install.
            """,
        subcommands: [TrustRotateAdd.self, TrustRotateSign.self, TrustRotateRemove.self])

    /// Throws if this host belongs to `domain`, and the domain is linked to other pools. Those pools follow only signed changes of
    /// managers, so they would refuse every certificate under a rotated root.
    static func requireNoLinks(of domain: TrustDomainID, _ paths: MeshPaths) throws(CommandError) {
        // A policy that can't be read puts no link in force, and must not prevent the repair of the roots.
        let policies: [SignedPolicy] = (try? StoredPolicyReader.allPolicies(paths)) ?? []
        let pools: [String] = Set(PoolLinks(of: policies).all.map(\.pool.description)).sorted()
        guard !pools.isEmpty, policies.first?.document.trustDomain == domain else { return }
        throw CommandError(
            "cannot change the root while this pool is linked to \(pools.joined(separator: ", ")), which would refuse the new root",
            fix:
                "run mesh pool unlink for each pool, rotate the root, and link again; or replace the manager instead"
        )
    }
}

struct RotationOptions: ParsableArguments {
    @Option(name: .customLong("root"), help: "The root's directory (default: that of the local domain).")
    var directory: String?
    @OptionGroup var rehearsal: DryRunOptions

    var paths: MeshPaths { rehearsal.paths }
    var isLocal: Bool { directory == nil }

    /// Returns the directory that holds the root's key and the trust bundle.
    func rootDirectory() throws(CommandError) -> RootKeyDirectory {
        let root = RootKeyDirectory(path: directory ?? paths.trustDirectory)
        guard FileStatus(root.rootKeyFile) != nil else {
            throw CommandError(
                "\(root.rootKeyFile) was not found",
                fix: "run this command with --root DIR on the machine that has the root, then install "
                    + "its bundle here with mesh trust install")
        }
        if let domain = try? root.readTrustBundle().id { try TrustRotate.requireNoLinks(of: domain, paths) }
        return root
    }

    /// Checks a stage of a root key rotation against this host's workloads. With `--root DIRECTORY`, no workload is checked,
    /// because the stage then takes effect on a host only with `mesh trust install`.
    func preflightRotationStage(_ stage: String, _ change: RootRotationDryRun.RootRotation)
        throws(CommandError) -> CommandOutput?
    {
        try rehearsal.reportIfDryRunOrRejected(
            stage, change, isLocal ? try Instance.allRunning(in: paths) : [])
    }

    /// Signs the policy and the deployment orders again if their signing keys aren't certified by one of `roots`. This is needed
    /// because the rotation will remove all other root certificates.
    func reSignPolicyAndOrders(underRoots roots: [Certificate]) throws {
        guard let files = try StoredTrustState(paths) else { return }
        func isEnding(_ certificate: Certificate) -> Bool {
            !roots.contains { certificate.isSigned(by: $0.signingKey) }
        }
        // Certify this host's operator key and policy key again with the new root key.
        if let key = try OperatorKey.loadOrCreate(paths), isEnding(key.certificate) {
            let root = SigningKeyPair(seed: try KeyFiles.readKey(paths.rootKeyFile))
            _ = try OperatorKey.create(
                paths, files.bundle, by: root, for: key.certificate.contents.names, days: 365)
        }
        if let key = try? PolicyKey.loadInstalled(paths), isEnding(key.certificate) {
            try TrustPolicyKey.renewPolicyKeyCertificate(files, paths)
        }
        try OrderAndPolicyResigner.signDeploymentOrdersAgain(paths, where: isEnding)
        if try StoredPolicyReader.allPolicies(paths).contains(where: { isEnding($0.certificate) }),
            FileStatus(paths.policyCertificateFile) == nil
        {
            try TrustPolicyKey.renewPolicyKeyCertificate(files, paths)
        }
        try OrderAndPolicyResigner.signPolicyAgainIfKeyIsEnding(paths, where: isEnding)
    }

    func finishStage(_ stage: String, _ what: String, _ bundle: TrustBundle) throws(CommandError)
        -> CommandOutput
    {
        try rehearsal.renewCertificatesAndReport(
            isLocal ? try Instance.allRunning(in: paths) : [], stage: stage, summary: what, bundle)
    }
}

/// Options for a trust change that could disconnect workloads running on this host.
struct DryRunOptions: ParsableArguments {
    @Flag(
        name: [.customLong("rehearse"), .customLong("dry-run")],
        help: "Only list the workloads that would be cut off.")
    var isRehearsal = false
    @Flag(help: "Continue even if workloads would be cut off.") var force = false
    @OptionGroup var report: ReportOptions

    var paths: MeshPaths { report.directories.paths }

    /// Checks whether a stage of a root key rotation would disconnect workloads. Returns a report if this is a dry run or the
    /// stage is rejected, or nil if the stage may proceed.
    func reportIfDryRunOrRejected(
        _ stage: String, _ change: RootRotationDryRun.RootRotation, _ instances: [Instance]
    ) throws(CommandError) -> CommandOutput? {
        let rehearsal = RootRotationDryRun(change, SidecarCertificateReport.fetch(instances))
        let isRefused = !rehearsal.problems.isEmpty && !force
        guard isRehearsal || isRefused else { return nil }
        let exitCode: Int32 = rehearsal.problems.isEmpty ? 0 : 1
        if report.json {
            let facts: JSON = .object([
                "stage": .text(stage), "done": .bool(false), "rehearsed": .bool(isRehearsal),
                "asked": .number(rehearsal.asked), "problems": .list(rehearsal.problems.map(\.json)),
            ])
            return CommandOutput(text: "\(facts)\n", exitCode: exitCode)
        }
        let refusal =
            isRefused && !isRehearsal
            ? "mesh: \(stage) is refused; wait until these workloads have renewed (mesh identity renew), "
                + "or use --force\n"
            : ""
        return CommandOutput(text: rehearsal.reportText(stage: stage), exitCode: exitCode, warning: refusal)
    }

    /// Makes the instances renew their certificates, and returns a report of the completed stage.
    func renewCertificatesAndReport(
        _ instances: [Instance], stage: String, summary what: String, _ bundle: TrustBundle
    ) throws(CommandError) -> CommandOutput {
        // Contact the node process so that it notices the new trust bundle. On a host without workloads, the node might otherwise
        // not notice the bundle until the next workload starts.
        if let node = try NodeQueryConnection(paths) {
            node.send(.status)
            _ = node.receive(within: 5)
        }
        var outcomes = InstanceCommandResults(json: report.json)
        for (instance, result) in zip(instances, SidecarCertificateRenewal.renewAndWait(instances)) {
            switch result {
            case .success(let json):
                let version: Int = json["bundle"].integer ?? 0
                outcomes.addSuccess(
                    instance,
                    OutcomeText(
                        "certificate renewed; now trusts the updated root keys (revision \(version))",
                        json: "renewed, with the bundle number \(version)"),
                    ["bundle": json["bundle"]])
            case .failure(let failure):
                outcomes.addFailure(
                    instance, failure.text, fix: "run mesh identity renew \(instance.label) to retry")
            }
        }
        var answer = outcomes.commandOutput
        if report.json {
            let facts: JSON = .object([
                "stage": .text(stage), "done": .bool(true), "bundle": .number("\(bundle.sequence)"),
                "roots": .list(bundle.roots.map { .text($0.signingKey.keyID.hex) }),
                "instances": JSON(parsing: Array(answer.text.utf8))?["instances"] ?? .list([]),
            ])
            answer.text = "\(facts)\n"
        } else {
            answer.text = what + "\n" + answer.text
        }
        return answer
    }
}

extension KeyFiles {
    static func move(_ from: String, _ to: String) throws(CommandError) {
        guard DurableFileOperations.rename(from, to: to) else {
            throw CommandError(
                "cannot move \(from) to \(to): \(errorText(errno))", fix: "check the directory")
        }
    }
}

extension RootKeyDirectory {
    func readSigningKey(_ file: String) throws(CommandError) -> SigningKeyPair {
        SigningKeyPair(seed: try KeyFiles.readKey(file))
    }

    /// Replaces the trust bundle. If `hosts` is given, also writes the bundle to that path, for installation on other hosts.
    func replaceBundle(_ bundle: TrustBundle, exportingTo hosts: String?) throws(CommandError) {
        if let hosts { try KeyFiles.create(hosts, bundle.encoded) }
        try KeyFiles.writeAtomically(bundleFile, bundle.encoded)
    }
}
