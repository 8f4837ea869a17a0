// The canonical form of a config that came with its order, beside the config, where mesh-launch looks for it before it has
// one made.

import Glibc
import Primitives
import SidecarProtocol

enum CompiledFile {
    /// Best effort: without it mesh-launch calls `mesh config compile`.
    static func keep(_ spec: WorkloadSpec, _ files: ManagedFiles) {
        let file = files.configuration(spec.workload)
        for name in OwnFile.list(files.folder(spec.workload)) where name.hasPrefix("config.yaml.") {
            unlink("\(files.folder(spec.workload))/\(name)")
        }
        guard spec.typed?.workload == spec.workload else {
            return
        }
        let bundle =
            OwnFile.read(files.paths.withDomain.trustBundleFile, atMost: Limits.trustBundleBytesMaximum) ?? []
        let kept = files.paths.compiledFile(spec.configuration, in: bundle)
        try? OwnFile.replace(MeshPaths.compiledFile(kept, beside: file), spec.compiled, isSynced: false)
    }
}
