// Stores registry logins and proxy settings for automatic image updates (`update:`). The runner has neither the user's session
// nor the user's environment, so mesh stores these for as long as a workload follows a tag of the repository.
//
// Commands and scheduled updates run concurrently, so each change rereads the file under a lock.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

package struct RegistryCredentialStore {
    /// The groups of related variables. If the environment sets any variable of a group, the stored values of that whole group
    /// are ignored.
    private static let variableGroups: [[String]] = [
        ["HTTP_PROXY", "http_proxy", "HTTPS_PROXY", "https_proxy"], ["NO_PROXY", "no_proxy"],
        ["SSL_CERT_FILE", "SSL_CERT_DIR"],
    ]

    private let paths: MeshPaths

    package init(_ paths: MeshPaths) {
        self.paths = paths
    }

    /// The stored proxy and certificate environment variables of each image repository. The repository's login is stored among
    /// them, under the key `login`.
    private var entries: [String: [String: String]] {
        let item: CBOR? = FileBytes.read(paths.registryAccessFile, followsLink: false).flatMap {
            try? CBOR(canonical: $0)
        }
        return (item?.asMembers ?? [:]).mapValues { ($0.asMembers ?? [:]).compactMapValues(\.asText) }
    }

    private static func repositoryKey(_ name: ContainerImageName) -> String {
        "\(name.registry)/\(name.repository)"
    }

    /// The image repositories that managed workloads watch for automatic updates (`update:`).
    private var followedRepositories: Set<String> {
        Set(
            DeploymentOrderDiskReader.specs(in: paths).values.filter(\.placement.update.isSet).flatMap(
                \.imageNames
            ).map(
                RegistryCredentialStore.repositoryKey))
    }

    package func isRepositoryTrackedForUpdates(_ name: ContainerImageName) -> Bool {
        followedRepositories.contains(RegistryCredentialStore.repositoryKey(name))
    }

    func login(for name: ContainerImageName) -> RegistryLogin? {
        RegistryLogin(encoded: entries[RegistryCredentialStore.repositoryKey(name)]?["login"])
    }

    /// Returns the proxy and certificate variables to use. Each of the `variableGroups` comes from the current environment
    /// (`own`). If the environment sets no variable of a group, as may happen under sudo, cron or ssh, the group comes from the
    /// stored values (`kept`).
    static func mergedProxyVariables(current own: [String: String], stored kept: [String: String]) -> [String:
        String]
    {
        variableGroups.reduce(into: [:]) { variables, group in
            let source: [String: String] = group.contains { own[$0] != nil } ? own : kept
            for variable in group { variables[variable] = source[variable] }
        }
    }

    /// Stores this process's proxy settings, and the given login or else the user's. Stored values are retained if there is no new one.
    package func storeLoginAndProxy(_ given: RegistryLogin? = nil, for name: ContainerImageName)
        throws(CommandError)
    {
        let login: RegistryLogin? = given ?? RegistryLogin.find(for: name)?.login
        try paths.makeImageDirectories()
        try updateEntries { entries in
            let former: [String: String] = entries[RegistryCredentialStore.repositoryKey(name)] ?? [:]
            var entry: [String: String] = RegistryCredentialStore.mergedProxyVariables(
                current: ProcessEnvironment.environment(), stored: former)
            entry["login"] = login?.encoded ?? former["login"]
            entries[RegistryCredentialStore.repositoryKey(name)] = entry.isEmpty ? nil : entry
        }
    }

    /// Stops other processes from removing unused logins until this process exits, except the logins of workloads that they
    /// remove. `mesh apply` needs this, because it stores a login before deploying the workload that uses the login.
    package func blockEntryRemovalUntilExit() {
        try? paths.makeImageDirectories()
        flock(open(paths.registryAccessLockFile, O_RDONLY | O_CREAT | O_CLOEXEC, 0o600), LOCK_SH)
    }

    /// Runs `body` with the stored variables that this process lacks added to the environment.
    func withStoredProxyEnvironment<Value>(
        for name: ContainerImageName, _ body: () throws(CommandError) -> Value
    )
        throws(CommandError)
        -> Value
    {
        let own: [String: String] = ProcessEnvironment.environment()
        let kept: [String: String] = RegistryCredentialStore.mergedProxyVariables(
            current: own, stored: entries[RegistryCredentialStore.repositoryKey(name)] ?? [:]
        ).filter { own[$0.key] == nil }
        for (variable, value) in kept { setenv(variable, value, 1) }
        defer { for variable in kept.keys { unsetenv(variable) } }
        return try body()
    }

    /// Removes the logins and proxy settings of image repositories that no workload watches for updates any more.
    ///
    /// - Parameter removed: workloads that were removed. Their repositories are checked even while `blockEntryRemovalUntilExit`
    ///   protects the other entries.
    package func removeUnusedEntries(after removed: [WorkloadSpec] = []) {
        guard FileStatus(paths.imagesDirectory) != nil else { return }
        try? updateEntries { entries in
            guard !entries.isEmpty else { return }
            // Check the lock before reading which workloads are deployed, so that the list includes those of a `mesh apply` that
            // has just finished.
            let lock: OpenSnapshotFile? = try? OpenSnapshotFile(paths.registryAccessLockFile, O_RDONLY)
            let isSuspended: Bool = lock.map { flock($0.descriptor, LOCK_EX | LOCK_NB) != 0 } ?? false
            let swept: [String] =
                isSuspended
                ? removed.flatMap(\.imageNames).map(RegistryCredentialStore.repositoryKey)
                : Array(entries.keys)
            for key in Set(swept).subtracting(followedRepositories) { entries[key] = nil }
        }
    }

    private func updateEntries(_ body: (inout [String: [String: String]]) -> Void) throws(CommandError) {
        guard let lock = try? OpenSnapshotFile(paths.imagesDirectory, O_RDONLY) else {
            throw FileWriteErrors.unwritable(paths.registryAccessFile)
        }
        flock(lock.descriptor, LOCK_EX)
        defer { flock(lock.descriptor, LOCK_UN) }
        // Delete the temporary file, which a killed process may have left with logins in it.
        unlink(paths.registryAccessFile + FileBytes.draftSuffix)
        let former: [String: [String: String]] = entries
        var changed: [String: [String: String]] = former
        body(&changed)
        guard changed != former else { return }
        let item: CBOR = .textKeyedMap(changed) { .textKeyedMap($0, as: CBOR.text) }
        try KeyFiles.writeAtomically(paths.registryAccessFile, item.encoded())
    }
}
