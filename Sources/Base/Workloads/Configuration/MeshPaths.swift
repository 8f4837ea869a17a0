// The paths of mesh's files. Pure: from a user id and the environment to directory names.

import Identity
import Primitives

/// The directories of one user's mesh. Sockets are short-lived and lie in `runtime`; keys, records and
/// trust lie in `state`.
package struct MeshPaths: Hashable, Sendable {
    /// Sockets and instance directories; never a world-writable place.
    package let runtime: String
    /// Keys, trust bundles, records; 0700.
    package let state: String
    /// Node and user configuration.
    package let config: String
    /// Compiled configurations, by the hash of their file.
    package let cache: String
    /// Where the trust domain lies, its issuer and its policy: in `state`, but where one node serves all users.
    package var domain: String

    package init(runtime: String, state: String, config: String, cache: String) {
        self.runtime = runtime
        self.state = state
        self.config = config
        self.cache = cache
        domain = state
    }

    /// - Parameters:
    ///   - userID: the effective user id.
    ///   - home: the user's home directory, or nil where there is none that is the user's own.
    ///   - environment: looks a variable up; an empty value counts as absent.
    ///   - isUsable: whether a directory exists (or its parent does and it can be made), belongs to the
    ///     user, and is nobody else's to write. Asked of candidates in order.
    package init(
        userID: UInt32, home: String?, environment: (String) -> String?, isUsable: (String) -> Bool
    ) {
        func variable(_ name: String) -> String? {
            environment(name).flatMap { $0.hasPrefix("/") ? $0 : nil }
        }
        if userID == 0 {
            self.init(
                runtime: variable("MESH_RUNTIME_DIR") ?? "/run/mesh",
                state: variable("MESH_STATE_DIR") ?? "/var/lib/mesh",
                config: variable("MESH_CONFIG_DIR") ?? "/etc/mesh",
                cache: variable("MESH_CACHE_DIR") ?? "/var/cache/mesh")
            return
        }
        let home = home ?? "/nonexistent"
        let state =
            variable("MESH_STATE_DIR")
            ?? (variable("XDG_STATE_HOME") ?? home + "/.local/state") + "/mesh"
        var runtime = variable("MESH_RUNTIME_DIR")
        // Once a runner has run, all of the user's mesh shares its directory, since managed workloads outlive the session.
        let lasting = state + "/run"
        if runtime == nil, isUsable(MeshPaths.runnerDirectory(below: lasting)) { runtime = lasting }
        if runtime == nil, let session = variable("XDG_RUNTIME_DIR"), isUsable(session) {
            runtime = session + "/mesh"
        }
        if runtime == nil {
            for candidate in ["/run/user/\(userID)", "/run/mesh/user/\(userID)"]
            where isUsable(candidate) {
                runtime = candidate + "/mesh"
                break
            }
        }
        self.init(
            runtime: runtime ?? lasting, state: state,
            config: variable("MESH_CONFIG_DIR")
                ?? (variable("XDG_CONFIG_HOME") ?? home + "/.config") + "/mesh",
            cache: variable("MESH_CACHE_DIR")
                ?? (variable("XDG_CACHE_HOME") ?? home + "/.cache") + "/mesh")
    }

    /// mesh's own variables that choose directories, and those of the XDG specification that a session may have.
    package static let ownVariables = [
        "MESH_RUNTIME_DIR", "MESH_STATE_DIR", "MESH_CONFIG_DIR", "MESH_CACHE_DIR",
    ]
    package static let sessionVariables = ["XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"]

    // MARK: Runtime

    package var nodeDirectory: String { runtime + "/node" }
    package var topicsSocket: String { nodeDirectory + "/topics.sock" }
    package var issuerSocket: String { nodeDirectory + "/issuer.sock" }
    package var nodeLock: String { nodeDirectory + "/lock" }
    /// The file that an issuer leaves for the next one while the machine is up.
    package var issuerRightsFile: String { nodeDirectory + "/rights" }
    private static func runnerDirectory(below runtime: String) -> String { runtime + "/runner" }
    package var runnerDirectory: String { MeshPaths.runnerDirectory(below: runtime) }
    package var runnerSocket: String { runnerDirectory + "/runner.sock" }
    package var runnerLock: String { runnerDirectory + "/lock" }
    package var instancesDirectory: String { runtime + "/instances" }

    /// An instance's own directory: `admin.sock`, `peers.sock`, `config` (canonical form), `addresses`, `sidecar.log`,
    /// `stack.log`. Named by the first 8 bytes of the instance id, which keeps socket paths short.
    package func instanceDirectory(_ instance: InstanceID) -> String {
        instancesDirectory + "/" + instance.bytes.prefix(8).hex
    }

    /// Where sidecars of the same user and host reach an instance's own.
    package func peersSocket(of instance: InstanceID) -> String {
        instanceDirectory(instance) + "/peers.sock"
    }

    // MARK: State

    package var trustDirectory: String { domain + "/trust" }
    package var trustBundleFile: String { trustDirectory + "/bundle" }
    /// The canonical form of a config file, by its content and that of the trust bundle.
    package func compiledFile(_ content: [UInt8], in bundle: [UInt8]) -> String {
        let key = SHA256.hash(SHA256.hash(content) + SHA256.hash(bundle)).hex
        return "\(cache)/config/\(key)-\(WorkloadConfiguration.schema)"
    }
    package static func compiledFile(_ kept: String, beside configuration: String) -> String {
        "\(configuration).\(kept.split(separator: "/").last ?? "")"
    }
    package var discoveryKeyFile: String { trustDirectory + "/discovery.key" }
    /// Only a local domain has this file, so it marks the domain as local.
    package var rootKeyFile: String { trustDirectory + "/root.key" }
    package var issuerDirectory: String { domain + "/issuer" }
    package var issuerKeyFile: String { issuerDirectory + "/issuer.key" }
    package var issuerCertificateFile: String { issuerDirectory + "/issuer.cert" }
    /// The key of a `mesh trust request` that waits for its grant.
    package var requestedKeyFile: String { domain + "/requested.key" }
    package var policyDirectory: String { domain + "/policy" }
    /// Keeps the issuer from reading the domain's files while they are being changed.
    package var trustLockFile: String { domain + "/trust.lock" }
    /// The signed policy that this host's node holds.
    package var policyFile: String { policyDirectory + "/current" }
    /// A rival policy, for as long as it is held beside the current one.
    package var rivalPolicyFile: String { policyDirectory + "/rival" }
    /// The files of all policies that may be held at once, the current one's first.
    package var policyFiles: [String] {
        [policyFile, rivalPolicyFile]
            + (2..<Limits.policySettlesMaximum).map { "\(rivalPolicyFile)-\($0)" }
    }
    /// The key that signs policies, if an operator keeps it on this host, and its certificate from the root.
    package var policyKeyFile: String { policyKeyDirectory + "/policy.key" }
    package var policyCertificateFile: String { policyKeyDirectory + "/policy.cert" }
    package var policyKeyDirectory: String { state + "/policy" }
    /// The newest policy head that this host's issuer has seen; it never goes back.
    package var issuerPolicyHeadFile: String { issuerDirectory + "/policy.head" }
    package var nodeLog: String { domain + "/node.log" }
    package var runnerLog: String { state + "/runner.log" }
    /// The runner's managed workloads: a directory for each namespace, and in it one for each workload.
    package var managedDirectory: String { state + "/kept" }
    package var tombstonesDirectory: String { state + "/node" }
    /// The variable that names a file of guest tokens.
    package static let joinFileName: String = "MESH_JOIN_FILE"
    /// The guest token that was given to `mesh join`, with which launches renew the certificate.
    package var savedGuestTokenFile: String { issuerDirectory + "/join-token" }
    /// The file that a node leaves for the next one: incarnations and tombstones.
    package var nodeMemoryFile: String { tombstonesDirectory + "/instances" }

    // MARK: Configuration

    package var nodeConfigurationFile: String { config + "/node.yaml" }

    /// A managed workload's own directory: `spec`, the config file that mesh-launch is given, `launch`, `output`.
    package func managedDirectory(_ workload: WorkloadName) -> String {
        "\(managedDirectory)/\(workload.namespace)/\(workload.name)"
    }

    package func recordsDirectory(_ workload: WorkloadName) -> String {
        "\(state)/records/\(workload.namespace)/\(workload.name)"
    }

    /// The slots of a workload's state on this host: `slot-0`, `slot-1`, …, each one replica's.
    package func stateDataDirectory(_ workload: WorkloadName) -> String {
        "\(state)/data/\(workload.namespace)/\(workload.name)"
    }

    package func recordsFile(_ workload: WorkloadName, _ instance: InstanceID) -> String {
        "\(recordsDirectory(workload))/\(instance).jsonl"
    }
}

extension MeshPaths {
    /// The runtime directory of root, and of the node that serves all users.
    package static let systemRuntime = "/run/mesh"
    /// Owned by a user other than root while the node for all users runs.
    package static let systemNodeDirectory = systemRuntime + "/node"
    package static let systemDomain = "/var/lib/mesh/system"

    package static let adminSocketName = "admin.sock"
    /// Exists while the launch delivers the last bytes of its exited program.
    package static let drainingName = "draining"
    package static let configurationName = "config"
    /// `LaunchFlags`, where the launch had any.
    package static let flagsName = "flags"
    package static let addressesName = "addresses"
    package static let policyName = "policy"
    package static let sidecarLogName = "sidecar.log"
    package static let stackLogName = "stack.log"
}
