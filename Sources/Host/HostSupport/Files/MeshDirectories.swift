import Workloads

/// The runtime and state directories that a command acts on. Nil means the current user's default.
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
        if stateDirectory == nil { paths.selectSystemDomainIfNodeIsShared() }
        return paths
    }
}
