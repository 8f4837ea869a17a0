// Stores the compiled config from a deployment order next to the config file, where mesh-launch looks before compiling the config
// itself.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum CompiledConfigCache {
    /// Writes the compiled config. Errors are ignored, because mesh-launch falls back to `mesh config compile`.
    static func writeCompiledConfig(of spec: WorkloadSpec, files: ManagedInstanceFiles) {
        let file = files.configurationPath(spec.workload)
        for name in FileBytes.entryNames(inDirectory: files.directory(spec.workload))
        where name.hasPrefix("config.yaml.") {
            unlink("\(files.directory(spec.workload))/\(name)")
        }
        guard spec.decodedConfiguration?.workload == spec.workload else {
            return
        }
        let bundle =
            FileBytes.read(
                files.paths.withCurrentDomain.trustBundleFile, limit: Limits.trustBundleBytesMaximum,
                followsLink: false) ?? []
        let kept = files.paths.compiledConfigCachePath(fileContent: spec.configuration, trustBundle: bundle)
        try? FileBytes.replace(
            MeshPaths.compiledConfigSiblingPath(cachePath: kept, configPath: file), with: spec.compiled,
            isDurable: false
        )
    }
}
