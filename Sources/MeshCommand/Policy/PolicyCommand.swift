import ArgumentParser
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct PolicyCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "policy",
        abstract: "Test, sign and apply the policy of this trust domain.",
        discussion: """
            A policy applies on top of each workload's own configuration, and can deny flows that the \
            workloads allow. With unmatched: deny, each flow also needs an allow rule in the policy. Signing \
            requires a policy key on this host (mesh trust policy-key).
            """,
        subcommands: [
            PolicyTest.self, PolicyDiff.self, PolicyApply.self, PolicyShow.self, Lock.self, Unlock.self,
            Split.self, PolicyBeacon.self,
        ])
}

/// The command-line argument that specifies a policy file.
struct PolicyFileArgument: ParsableArguments {
    @Argument(
        help: "Policy file, or - for standard input.", completion: .file(extensions: ["yaml", "yml"]))
    var file: String

    static func compile(_ file: String, _ paths: MeshPaths) throws(ConfigurationFailure) -> CompiledPolicyFile
    {
        try compile(ConfigurationCompiler.readFile(file, atMost: Limits.policyBytesMaximum), file, paths)
    }

    /// - Parameter file: the name of the file that `bytes` came from, for error messages.
    static func compile(
        _ bytes: [UInt8], _ file: String, _ paths: MeshPaths
    ) throws(ConfigurationFailure) -> CompiledPolicyFile {
        let ownKey = (try? PolicyKey.loadInstalled(paths))?.key.publicKey
        return try PolicyCompiler.compile(
            bytes, file: file, trustDomain: StoredTrustState.trustDomainName(paths),
            ownPool: StoredPolicyReader.poolNameIfReadable(paths), ownKey: ownKey,
            at: KeyFiles.nowInWholeSeconds())
    }
}
