import Workloads

/// The directories of the mesh that a command is about. Nil stands for the caller's own.
package struct MeshDirectories {
    package let runtimeFolder: String?
    package let stateFolder: String?

    package init(runtimeFolder: String? = nil, stateFolder: String? = nil) {
        self.runtimeFolder = runtimeFolder
        self.stateFolder = stateFolder
    }

    package var paths: MeshPaths {
        let own = MeshPaths.current()
        var paths = MeshPaths(
            runtime: runtimeFolder ?? own.runtime, state: stateFolder ?? own.state, config: own.config,
            cache: own.cache)
        if stateFolder == nil { paths.findDomain() }
        return paths
    }
}
