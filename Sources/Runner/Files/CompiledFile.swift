// The canonical form of a config that came with its order, beside the config, where mesh-launch looks for it before it has
// one made.

import Glibc
import Primitives
import SidecarProtocol

enum CompiledFile {
    /// Best effort: without it mesh-launch calls `mesh config compile`.
    static func keep(_ wish: Wish, _ files: KeptFiles) {
        let file = files.configuration(wish.workload)
        for name in OwnFile.list(files.folder(wish.workload)) where name.hasPrefix("config.yaml.") {
            unlink("\(files.folder(wish.workload))/\(name)")
        }
        guard wish.typed?.workload == wish.workload else {
            return
        }
        let bundle =
            OwnFile.read(files.paths.withDomain.trustBundleFile, atMost: Limits.trustBundleBytesMaximum) ?? []
        let kept = files.paths.compiledFile(wish.configuration, in: bundle)
        try? OwnFile.replace(MeshPaths.compiledFile(kept, beside: file), wish.compiled, isSynced: false)
    }
}
