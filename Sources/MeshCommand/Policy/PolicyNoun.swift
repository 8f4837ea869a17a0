import ArgumentParser
import Primitives
import SidecarProtocol

struct PolicyNoun: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "policy",
        abstract: "Try, sign and put in force the policy of this trust domain.",
        discussion: """
            A policy stands beside the workloads' own configurations: it can take away what they allow, and \
            with unmatched: deny it must allow it, too. Signing needs this host's policy key (mesh trust \
            policy-key).
            """,
        subcommands: [
            PolicyTest.self, PolicyDiff.self, PolicyApply.self, PolicyShow.self, Lock.self, Unlock.self,
            Split.self, PolicyBeacon.self,
        ])
}

/// A policy file that a verb is given.
struct PolicyFileArgument: ParsableArguments {
    @Argument(
        help: "The policy file; or -, for standard input.", completion: .file(extensions: ["yaml", "yml"]))
    var file: String

    static func compile(_ file: String, _ paths: MeshPaths) throws(ConfigurationFailure) -> CompiledPolicyFile
    {
        try compile(ConfigurationSource.content(file, atMost: Limits.policyBytesMaximum), file, paths)
    }

    /// - Parameter file: the name of what `bytes` are the content of.
    static func compile(
        _ bytes: [UInt8], _ file: String, _ paths: MeshPaths
    ) throws(ConfigurationFailure) -> CompiledPolicyFile {
        let ownKey = (try? PolicyKey.installed(paths))?.key.publicKey
        return try PolicyCompiler.compile(
            bytes, file: file, trustDomain: TrustFiles.ownDomain(paths), ownKey: ownKey, at: KeyFiles.now())
    }
}
