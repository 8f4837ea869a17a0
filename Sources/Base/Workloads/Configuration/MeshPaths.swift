// The paths of mesh's files, computed as a pure function of a user id and the environment.

import Identity
import Primitives

/// The directories of one user's mesh. Short-lived sockets are in `runtime`; keys, records and trust data are in `state`.
package struct MeshPaths: Hashable, Sendable {
    /// The directory for sockets and instance directories. Other users must not be able to write to it.
    package let runtime: String
    /// The directory for keys, trust bundles and records, with mode 0700.
    package let state: String
    /// The directory for the node's and the user's configuration.
    package let config: String
    /// The directory for cached data, such as compiled configurations, which are named by the hash of their source file.
    package let cache: String
    /// The directory for the trust domain, its issuer and its policy. It equals `state`, unless one node serves all users.
    package var domain: String

    package init(runtime: String, state: String, config: String, cache: String) {
        self.runtime = runtime
        self.state = state
        self.config = config
        self.cache = cache
        domain = state
    }

    /// Chooses a user's directories.
    ///
    /// - Parameters:
    ///   - userID: the effective user id.
    ///   - home: the user's home directory, or nil if the user doesn't own one.
    ///   - environment: looks up a variable; a value that isn't an absolute path counts as absent.
    ///   - isUsable: returns whether a directory exists (or can be created in an existing parent), belongs to the user, and isn't
    ///     writable by others. Called for each candidate in order.
    package init(
        userID: UInt32, home: String?, environment: (String) -> String?, isUsable: (String) -> Bool
    ) {
        func absolutePathVariable(_ name: String) -> String? {
            environment(name).flatMap { $0.hasPrefix("/") ? $0 : nil }
        }
        if userID == 0 {
            self.init(
                runtime: absolutePathVariable("MESH_RUNTIME_DIR") ?? "/run/mesh",
                state: absolutePathVariable("MESH_STATE_DIR") ?? "/var/lib/mesh",
                config: absolutePathVariable("MESH_CONFIG_DIR") ?? "/etc/mesh",
                cache: absolutePathVariable("MESH_CACHE_DIR") ?? "/var/cache/mesh")
            return
        }
        let home = home ?? "/nonexistent"
        let state =
            absolutePathVariable("MESH_STATE_DIR")
            ?? (absolutePathVariable("XDG_STATE_HOME") ?? home + "/.local/state") + "/mesh"
        var runtime = absolutePathVariable("MESH_RUNTIME_DIR")
        // Prefer the runtime directory under `state` if a runner has created its own directory there. The workloads that a runner
        // keeps running outlive the login session and its XDG_RUNTIME_DIR.
        let lasting = state + "/run"
        if runtime == nil, isUsable(MeshPaths.runnerDirectory(below: lasting)) { runtime = lasting }
        if runtime == nil, let session = absolutePathVariable("XDG_RUNTIME_DIR"), isUsable(session) {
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
            config: absolutePathVariable("MESH_CONFIG_DIR")
                ?? (absolutePathVariable("XDG_CONFIG_HOME") ?? home + "/.config") + "/mesh",
            cache: absolutePathVariable("MESH_CACHE_DIR")
                ?? (absolutePathVariable("XDG_CACHE_HOME") ?? home + "/.cache") + "/mesh")
    }

    /// The environment variables that select directories: mesh's own, and the XDG variables that a login session may set.
    package static let ownVariables = [
        "MESH_RUNTIME_DIR", "MESH_STATE_DIR", "MESH_CONFIG_DIR", "MESH_CACHE_DIR",
    ]
    package static let sessionVariables = ["XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"]

    // MARK: Runtime

    package var nodeDirectory: String { runtime + "/node" }
    package var topicsSocket: String { nodeDirectory + "/topics.sock" }
    package var issuerSocket: String { nodeDirectory + "/issuer.sock" }
    package var nodeLock: String { nodeDirectory + "/lock" }
    /// The file in which the issuer logs which workload names each process holds, and which names a process has granted to
    /// another user. The next issuer process reads the file. The file isn't needed after a reboot.
    package var issuerRightsFile: String { nodeDirectory + "/rights" }
    private static func runnerDirectory(below runtime: String) -> String { runtime + "/runner" }
    package var runnerDirectory: String { MeshPaths.runnerDirectory(below: runtime) }
    package var runnerSocket: String { runnerDirectory + "/runner.sock" }
    package var runnerLock: String { runnerDirectory + "/lock" }
    package var instancesDirectory: String { runtime + "/instances" }

    /// Returns an instance's directory, which holds `admin.sock`, `peers.sock`, `config` (canonical form), `addresses`,
    /// `sidecar.log` and `stack.log`. It is named by the first 8 bytes of the instance id, which keeps socket paths short.
    package func instanceDirectory(_ instance: InstanceID) -> String {
        instancesDirectory + "/" + instance.bytes.prefix(8).hex
    }

    /// Returns the path of the socket on which an instance's sidecar accepts other sidecars that run on the same host as the same user.
    package func peerSidecarSocketPath(of instance: InstanceID) -> String {
        instanceDirectory(instance) + "/peers.sock"
    }

    // MARK: State

    package var trustDirectory: String { domain + "/trust" }
    package var trustBundleFile: String { trustDirectory + "/bundle" }
    /// Returns the cache path of a config file's compiled form, which depends on the contents of the file and of the trust bundle.
    package func compiledConfigCachePath(fileContent content: [UInt8], trustBundle bundle: [UInt8]) -> String
    {
        let key = SHA256.hash(SHA256.hash(content) + SHA256.hash(bundle)).hex
        return "\(cache)/config/\(key)-\(WorkloadConfiguration.schema)"
    }
    package static func compiledConfigSiblingPath(cachePath kept: String, configPath configuration: String)
        -> String
    {
        "\(configuration).\(kept.split(separator: "/").last ?? "")"
    }
    package var discoveryKeyFile: String { trustDirectory + "/discovery.key" }
    /// The private key file of the domain's first root. Only the host that created a local domain has this file.
    package var rootKeyFile: String { trustDirectory + "/root.key" }
    package var issuerDirectory: String { domain + "/issuer" }
    package var issuerKeyFile: String { issuerDirectory + "/issuer.key" }
    package var issuerCertificateFile: String { issuerDirectory + "/issuer.cert" }
    /// The file with the key for which `mesh trust request` or `mesh join` has requested a certificate, while that request is
    /// unanswered.
    package var requestedKeyFile: String { domain + "/requested.key" }
    package var policyDirectory: String { domain + "/policy" }
    /// The lock file that keeps the issuer from reading the domain's files while they are being changed.
    package var trustLockFile: String { domain + "/trust.lock" }
    /// The signed policy that this host's node holds.
    package var policyFile: String { policyDirectory + "/current" }
    /// The file of a second policy that was signed concurrently with the current one. The file exists while this host stores both
    /// policies.
    package var rivalPolicyFile: String { policyDirectory + "/rival" }
    /// The files of all policies that this host may store at the same time: the current policy, followed by the policies that
    /// were signed concurrently with it.
    package var policyFiles: [String] {
        [policyFile, rivalPolicyFile]
            + (2..<Limits.policySettlesMaximum).map { "\(rivalPolicyFile)-\($0)" }
    }
    /// The files of the policy signing key, if an operator stores it on this host, and of its certificate from the root.
    package var policyKeyFile: String { policyKeyDirectory + "/policy.key" }
    package var policyCertificateFile: String { policyKeyDirectory + "/policy.cert" }
    package var policyKeyDirectory: String { state + "/policy" }
    /// The file with the version number and hash of the newest policy that this host's issuer has seen. The stored version never
    /// moves backwards.
    package var issuerPolicyHeadFile: String { issuerDirectory + "/policy.head" }
    package var nodeLog: String { domain + "/node.log" }
    package var runnerLog: String { state + "/runner.log" }
    /// The directory of the runner's managed workloads, with one subdirectory per namespace, and in that one per workload.
    package var managedDirectory: String { state + "/kept" }
    package var tombstonesDirectory: String { domain + "/node" }
    /// The environment variable that names a file of guest tokens.
    package static let joinFileName: String = "MESH_JOIN_FILE"
    /// The file with the guest token that was given to `mesh join`. Launches use the token to renew the certificate.
    package var savedGuestTokenFile: String { issuerDirectory + "/join-token" }
    /// The file in which a node saves what it knows about instances, for the next node process to read. The file holds the number
    /// of each instance's sidecar, and the withdrawals of instances' announcements (tombstones).
    package var nodeMemoryFile: String { tombstonesDirectory + "/instances" }

    // MARK: Configuration

    package var nodeConfigurationFile: String { config + "/node.yaml" }
    /// The file that lists the ssh destinations of each pool.
    package var poolsFile: String { config + "/pools.yaml" }

    /// Returns a managed workload's directory, which holds the stored spec, the config file for mesh-launch, `launch` and `output`.
    package func managedWorkloadDirectory(_ workload: WorkloadName) -> String {
        "\(managedDirectory)/\(workload.namespace)/\(workload.name)"
    }

    package func flowRecordsDirectory(of workload: WorkloadName) -> String {
        "\(state)/records/\(workload.namespace)/\(workload.name)"
    }

    /// Returns the directory of a workload's state on this host. Its subdirectories `slot-0`, `slot-1`, … each belong to one replica.
    package func stateDataDirectory(_ workload: WorkloadName) -> String {
        "\(state)/data/\(workload.namespace)/\(workload.name)"
    }

    package func recordsFile(_ workload: WorkloadName, _ instance: InstanceID) -> String {
        "\(flowRecordsDirectory(of: workload))/\(instance).jsonl"
    }
}

extension MeshPaths {
    /// The runtime directory of root, and of the node that serves all users.
    package static let systemRuntime = "/run/mesh"
    /// The directory of the node that serves all users. A user other than root owns it while that node runs.
    package static let systemNodeDirectory = systemRuntime + "/node"
    package static let systemDomain = "/var/lib/mesh/system"

    package static let adminSocketName = "admin.sock"
    /// The name of a marker file that exists after a program has exited, while its sidecar still delivers the program's last bytes.
    package static let drainingName = "draining"
    package static let configurationName = "config"
    /// The name of the file with the launch's `LaunchFlags`, if it had any.
    package static let flagsName = "flags"
    package static let addressesName = "addresses"
    package static let policyName = "policy"
    package static let sidecarLogName = "sidecar.log"
    package static let stackLogName = "stack.log"
}
