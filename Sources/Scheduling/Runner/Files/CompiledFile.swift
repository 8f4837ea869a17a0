// Stores the compiled config from a deployment order next to the config file, where mesh-launch looks before compiling the config
// itself.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum CompiledFile {
    /// Writes the compiled config. Errors are ignored, because mesh-launch falls back to `mesh config compile`.
    static func save(_ spec: WorkloadSpec, _ files: ManagedFiles) {
        let file = files.configurationPath(spec.workload)
        for name in FileBytes.names(in: files.directory(spec.workload)) where name.hasPrefix("config.yaml.") {
            unlink("\(files.directory(spec.workload))/\(name)")
        }
        guard spec.decodedConfiguration?.workload == spec.workload else {
            return
        }
        let bundle =
            FileBytes.read(
                files.paths.withCurrentDomain.trustBundleFile, limit: Limits.trustBundleBytesMaximum,
                followsLink: false) ?? []
        let kept = files.paths.compiledFile(spec.configuration, in: bundle)
        try? FileBytes.replace(
            MeshPaths.compiledFile(kept, beside: file), with: spec.compiled, isDurable: false)
    }
}
