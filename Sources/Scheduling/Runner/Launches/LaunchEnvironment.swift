// The variables that launches inherit from the runner: those that locate mesh's directories and name the user. All others come
// with each spec, so that nothing depends on who happened to start the runner.

import CLinuxShims
import Glibc
import Orders
import Workloads

enum LaunchEnvironment {
    private static let kept = [
        "HOME", "USER", "LOGNAME", "SHELL", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME",
    ]

    static func own() -> [String] {
        // A launcher passes the variables that this one names on to its sidecar.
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
        // A service manager may not say who the user is.
        guard let entry = getpwuid(geteuid()) else { return variables }
        let name = String(cString: entry.pointee.pw_name)
        return [
            "HOME=\(String(cString: entry.pointee.pw_dir))", "USER=\(name)", "LOGNAME=\(name)",
            "SHELL=\(String(cString: entry.pointee.pw_shell))",
        ].filter { known in !variables.contains { $0.hasPrefix(known.prefix { $0 != "=" } + "=") } }
            + variables
    }
}
