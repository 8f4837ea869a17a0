// The logins and the proxy for `update:`. The runner has neither the user's session nor its variables, so mesh keeps both for as
// long as a workload follows a tag of that repository.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

package struct RegistryAccess {
    private static let variableNames: [String] =
        ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"].flatMap { [$0, $0.lowercased()] } + [
            "SSL_CERT_FILE", "SSL_CERT_DIR",
        ]

    private let paths: MeshPaths
    /// By repository. The login is under the key `login`, beside the variables.
    private var entries: [String: [String: String]]

    package init(_ paths: MeshPaths) {
        self.paths = paths
        let item: CBOR? = FileBytes.read(paths.registryAccessFile, followsLink: false).flatMap {
            try? CBOR(canonical: $0)
        }
        entries = (item?.asMembers ?? [:]).mapValues { ($0.asMembers ?? [:]).compactMapValues(\.asText) }
    }

    private static func key(_ name: ImageName) -> String { "\(name.registry)/\(name.repository)" }

    /// The repositories whose tags managed workloads follow.
    private var followed: Set<String> {
        Set(
            StoredOrders.specs(in: paths).values.filter(\.placement.update.isSet).flatMap(\.imageNames).map(
                RegistryAccess.key))
    }

    package func isFollowed(_ name: ImageName) -> Bool { followed.contains(RegistryAccess.key(name)) }

    func login(for name: ImageName) -> RegistryLogin? {
        RegistryLogin(encoded: entries[RegistryAccess.key(name)]?["login"])
    }

    /// Keeps this process's proxy, and the given login or the user's. Without either the former login stays.
    package mutating func keep(_ given: RegistryLogin? = nil, for name: ImageName) throws(CommandError) {
        var entry: [String: String] = ProcessEnvironment.environment().filter {
            RegistryAccess.variableNames.contains($0.key)
        }
        entry["login"] = (given ?? RegistryLogin.find(for: name)?.login ?? login(for: name))?.encoded
        guard entries.updateValue(entry, forKey: RegistryAccess.key(name)) ?? [:] != entry else { return }
        try paths.makeImageDirectories()
        try save()
    }

    /// Runs `body` with the kept variables, unless this process has a proxy or certificates of its own.
    func using<Value>(_ name: ImageName, _ body: () throws(CommandError) -> Value) throws(CommandError)
        -> Value
    {
        let hasOwn: Bool = RegistryAccess.variableNames.contains { getenv($0) != nil }
        let kept: [String: String] =
            hasOwn
            ? [:]
            : (entries[RegistryAccess.key(name)] ?? [:]).filter {
                RegistryAccess.variableNames.contains($0.key)
            }
        for (variable, value) in kept { setenv(variable, value, 1) }
        defer { for variable in kept.keys { unsetenv(variable) } }
        return try body()
    }

    /// Forgets the repositories that no workload follows any more.
    package func sweep() {
        guard !entries.isEmpty, case let followed = followed, !entries.keys.allSatisfy(followed.contains)
        else { return }
        var rest: RegistryAccess = self
        rest.entries = entries.filter { followed.contains($0.key) }
        try? rest.save()
    }

    private func save() throws(CommandError) {
        let item: CBOR = .members(entries.filter { !$0.value.isEmpty }) { .members($0, as: CBOR.text) }
        try KeyFiles.replace(
            paths.registryAccessFile, item.encoded(), draft: "\(paths.registryAccessFile).\(getpid())")
    }
}
