// The environment variables that launchers inherit from the runner: mesh's own (`MESH_…`), and those that locate mesh's
// directories and name the user. Others normally come from the spec, so that they don't depend on who started the runner.

import CLinuxShims
import Glibc
import Orders
import Workloads

enum LauncherEnvironment {
    private static let kept = [
        "HOME", "USER", "LOGNAME", "SHELL", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME",
    ]

    static func variablesInheritedFromRunner() -> [String] {
        // `MESH_ENVIRONMENT` has a comma-separated list of further variables to inherit.
        let more: [Substring] =
            getenv("MESH_ENVIRONMENT").map { String(cString: $0).split(separator: ",") } ?? []
        let kept: [String] = kept + more.map(String.init)
        var variables: [String] = []
        var next = mesh_environment()!
        while let variable = next.pointee {
            let text = String(cString: variable)
            if text.hasPrefix("MESH_") || kept.contains(where: { text.hasPrefix($0 + "=") }) {
                variables.append(text)
            }
            next += 1
        }
        // Fill in missing user variables from the passwd entry, because a service manager may not set them.
        guard let entry = getpwuid(geteuid()) else { return variables }
        let name = String(cString: entry.pointee.pw_name)
        return [
            "HOME=\(String(cString: entry.pointee.pw_dir))", "USER=\(name)", "LOGNAME=\(name)",
            "SHELL=\(String(cString: entry.pointee.pw_shell))",
        ].filter { known in !variables.contains { $0.hasPrefix(known.prefix { $0 != "=" } + "=") } }
            + variables
    }
}
