// Builds the filtered environment of mesh's own processes. The launcher's environment is meant for the workload's program: a
// preloaded library, fake clock or library path in it would also affect the sidecar, and the node that all launches share.

import Glibc
import Workloads

enum MeshProcessEnvironment {
    enum TargetProcessKind {
        /// A process such as the sidecar, the node or the config compiler, which inherits the basic variables and all `MESH_`
        /// variables.
        case ordinary
        /// A sandboxed child process, which inherits only the variables that MESH_ENVIRONMENT lists.
        case confined
    }

    /// The variables that mesh's own processes inherit, in addition to those that start with `MESH_`.
    private static let kept = [
        "HOME", "PATH", "LANG", "TERM", "NO_COLOR", "XDG_RUNTIME_DIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME",
        "XDG_CACHE_HOME",
    ]
    /// The variable that lists additional variables to pass on, separated by commas. Used for libraries in unusual locations, and
    /// by tests.
    static let moreName = "MESH_ENVIRONMENT"

    private static var additionalNames: [String] {
        getenv(moreName).map { String(cString: $0).split(separator: ",").map(String.init) } ?? []
    }

    /// MESH_ENVIRONMENT and the variables that it lists, as NAME=VALUE.
    static var additionalVariables: [String] {
        ([moreName] + additionalNames).compactMap { name in
            getenv(name).map { "\(name)=\(String(cString: $0))" }
        }
    }

    /// Returns the environment array for execve(2). Call this just before the exec, because the result is never freed.
    ///
    /// - Parameter own: variables that override the launcher's.
    static func makeEnvironmentArray(
        for reader: TargetProcessKind = .ordinary, overrides own: [String] = []
    ) -> UnsafeMutablePointer<UnsafeMutablePointer<CChar>?> {
        let names = reader == .ordinary ? kept + additionalNames : additionalNames
        var found = own.compactMap { strdup($0) }
        let replaced = own.map { String($0.prefix { $0 != "=" }) }
        var next = environ
        while let variable = next.pointee {
            next += 1
            if replaced.contains(where: { variableHasName($0, variable: variable) }) { continue }
            if names.contains(where: { variableHasName($0, variable: variable) })
                || reader == .ordinary && strncmp(variable, "MESH_", 5) == 0
            {
                found.append(variable)
            }
        }
        // Disable Swift's crash backtracer, because the seccomp filters of processes such as the sidecar and the node don't allow
        // starting it.
        found.append(strdup("SWIFT_BACKTRACE=enable=no"))
        let list = UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>.allocate(capacity: found.count + 1)
        for (index, variable) in found.enumerated() { list[index] = variable }
        list[found.count] = nil
        return list
    }

    /// Returns HOME and the MESH_*_DIR variables for `paths`, because the workload's environment may have different values.
    static func homeAndMeshDirectoryVariables(for paths: MeshPaths) -> [String] {
        let home = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_dir) }
        return (home.map { ["HOME=\($0)"] } ?? []) + [
            "MESH_RUNTIME_DIR=\(paths.runtime)", "MESH_STATE_DIR=\(paths.state)",
            "MESH_CONFIG_DIR=\(paths.config)", "MESH_CACHE_DIR=\(paths.cache)",
        ]
    }

    /// Returns whether the NAME=VALUE string `variable` has the given name. Compares bytes, because the value may not be valid UTF-8.
    private static func variableHasName(_ name: String, variable: UnsafeMutablePointer<CChar>) -> Bool {
        let count = name.utf8.count
        return strncmp(variable, name, count) == 0 && variable[count] == CChar(UInt8(ascii: "="))
    }
}
