// The environment of mesh's own processes. Variables are set for the program that is launched: a preloaded library, another clock
// or a path of libraries among them would change its sidecar as well, and the node, which serves every launch of its user.

import Glibc
import Workloads

enum OwnEnvironment {
    enum Reader {
        /// Sidecar, node, and the config's compiler.
        case ordinary
        /// A process that reads no variable of mesh's.
        case confined
    }

    /// By which directories, programs and words are found; and all that begin with `MESH_`.
    private static let kept = [
        "HOME", "PATH", "LANG", "TERM", "NO_COLOR", "XDG_RUNTIME_DIR", "XDG_STATE_HOME", "XDG_CONFIG_HOME",
        "XDG_CACHE_HOME",
    ]
    /// Names of further variables, separated by commas: for mesh's own libraries in an unusual place, and for tests.
    static let moreName = "MESH_ENVIRONMENT"

    private static var more: [String] {
        getenv(moreName).map { String(cString: $0).split(separator: ",").map(String.init) } ?? []
    }

    /// Those further variables, with the one that names them.
    static var further: [String] {
        ([moreName] + more).compactMap { name in getenv(name).map { "\(name)=\(String(cString: $0))" } }
    }

    /// Right before an execve(2): what it returns is never freed.
    ///
    /// - Parameter own: variables that hold in place of the launcher's of the same name.
    static func pointers(
        for reader: Reader = .ordinary, own: [String] = []
    ) -> UnsafeMutablePointer<UnsafeMutablePointer<CChar>?> {
        let names = reader == .ordinary ? kept + more : more
        var found = own.compactMap { strdup($0) }
        let replaced = own.map { String($0.prefix { $0 != "=" }) }
        var next = environ
        while let variable = next.pointee {
            next += 1
            if replaced.contains(where: { isName($0, of: variable) }) { continue }
            if names.contains(where: { isName($0, of: variable) })
                || reader == .ordinary && strncmp(variable, "MESH_", 5) == 0
            {
                found.append(variable)
            }
        }
        // Swift would start a tracer after a crash, which their filters don't let them.
        found.append(strdup("SWIFT_BACKTRACE=enable=no"))
        let list = UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>.allocate(capacity: found.count + 1)
        for (index, variable) in found.enumerated() { list[index] = variable }
        list[found.count] = nil
        return list
    }

    /// The user's own and mesh's directories: the workload may have been given others.
    static func directories(_ paths: MeshPaths) -> [String] {
        let home = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_dir) }
        return (home.map { ["HOME=\($0)"] } ?? []) + [
            "MESH_RUNTIME_DIR=\(paths.runtime)", "MESH_STATE_DIR=\(paths.state)",
            "MESH_CONFIG_DIR=\(paths.config)", "MESH_CACHE_DIR=\(paths.cache)",
        ]
    }

    /// A value may be no text, and is only passed on.
    private static func isName(_ name: String, of variable: UnsafeMutablePointer<CChar>) -> Bool {
        let count = name.utf8.count
        return strncmp(variable, name, count) == 0 && variable[count] == CChar(UInt8(ascii: "="))
    }
}
