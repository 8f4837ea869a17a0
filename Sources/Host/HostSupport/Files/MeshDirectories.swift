import Workloads

/// The directories of the mesh that a command is about. Nil stands for the caller's own.
package struct MeshDirectories {
    package let runtimeDirectory: String?
    package let stateDirectory: String?

    package init(runtimeDirectory: String? = nil, stateDirectory: String? = nil) {
        self.runtimeDirectory = runtimeDirectory
        self.stateDirectory = stateDirectory
    }

    package var paths: MeshPaths {
        let own = MeshPaths.current()
        var paths = MeshPaths(
            runtime: runtimeDirectory ?? own.runtime, state: stateDirectory ?? own.state, config: own.config,
            cache: own.cache)
        if stateDirectory == nil { paths.findDomain() }
        return paths
    }
}
