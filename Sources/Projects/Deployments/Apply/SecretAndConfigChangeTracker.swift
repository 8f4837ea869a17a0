// Adds a hash of a service's secrets and configs to its spec, so that changing their content restarts the service.

import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package enum SecretAndConfigChangeTracker {
    private static let bytesMaximum = 64 << 20

    /// Gives each spec a hash of its secrets and configs. Call this before they are written.
    static func addSecretAndConfigHashes(to workloads: inout [WorkloadToApply], in paths: MeshPaths) {
        var hashes: [String: String] = [:]
        func hash(ofFile path: String) -> String? {
            if let known = hashes[path] { return known }
            var status = stat()
            guard stat(path, &status) == 0, status.st_mode & S_IFMT == S_IFREG else { return nil }
            hashes[path] = (try? FileContent.read(path, atMost: bytesMaximum)).map { SHA256.hash($0).hex }
            return hashes[path]
        }
        for index in workloads.indices {
            guard let service = workloads[index].compose,
                !service.files.isEmpty || !service.grantedPaths.isEmpty
            else { continue }
            var lines = service.grantedPaths.map { hash(ofFile: $0) ?? "" }
            for file in service.files {
                let wanted: String? =
                    switch file.content {
                    case .text(let text): SHA256.hash(Array(text.utf8)).hex
                    case .copy(let path): hash(ofFile: path)
                    case .output(let command):
                        SecretCommandExecutor.cachedOutput(command).map { SHA256.hash($0).hex }
                    }
                lines.append("\(wanted ?? "") \(file.owner ?? "") \(file.mode)")
                let written = hash(
                    ofFile: paths.volumeDirectory(file.name, of: service.configuration.workload.namespace))
                if let written, written != wanted { workloads[index].hasStaleFiles = true }
            }
            let mark = SHA256.hash(Array(lines.joined(separator: "\n").utf8)).prefix(8).hex
            workloads[index].spec.environment.append("\(WorkloadSpec.filesMarkName)=\(mark)")
        }
    }

    /// Removes this host's copies of the secrets that `specs` used and that no other spec uses.
    package static func removeUnusedSecrets(of specs: [WorkloadSpec], in paths: MeshPaths) {
        func places(_ spec: WorkloadSpec) -> [String] {
            (spec.configurationWithoutPeers?.images ?? []).flatMap(\.volumes).compactMap { volume in
                guard case .named(let name) = volume.source, name.hasPrefix("secrets."), volume.isReadOnly
                else { return nil }
                return paths.volumeDirectory(name, of: spec.workload.namespace)
            }
        }
        let former = Set(specs.flatMap(places))
        guard !former.isEmpty else { return }
        // Use `unlink`, which doesn't remove directories. A directory at the secret's path would be a user's data.
        for place in former.subtracting(DeploymentOrderDiskReader.specs(in: paths).values.flatMap(places)) {
            unlink(place)
        }
    }
}
