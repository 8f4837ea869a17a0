// The variables that launches inherit from the runner: those that locate mesh's directories and name the user. All others come
// with each spec, so that nothing depends on who happened to start the runner.

import CLinuxShims
import Glibc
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

extension Runner {
    /// The variables that tell a launch the parts of its order that the config lacks.
    func launchVariables(of entry: InstanceSupervisor.Kept) -> [String] {
        let spec: WorkloadSpec = entry.spec
        var mounts: [Mount] = spec.mounts
        for index in mounts.indices where mounts[index].files.flatMap({ placing?.hasLive($0) }) != true {
            mounts[index].files?.path = ""
        }
        var variables: [String] = [mounts.variable].compactMap { $0 }
        if spec.isProcessOne { variables.append("\(MeshPaths.processOneName)=1") }
        let host: String? = entry.placement.scope == .domain ? placing?.host : nil
        if let own = spec.statement(ofInstance: entry.isExtra ? 0 : entry.slot.number, on: host) {
            variables.append(
                "\(InstanceStatement.variableName)=\(String(decoding: own.encoded, as: UTF8.self))")
        }
        guard entry.placement.scope == .domain, case let names = spec.imageNames, !names.isEmpty else {
            return variables
        }
        if names.allSatisfy({ spec.imageOrigins[$0.full] != nil }) {
            variables.append("\(MeshPaths.exactImageName)=1")
        }
        if spec.placement.count == .eachHost, let host {
            variables.append("\(MeshPaths.instanceHostName)=\(host)")
        }
        return variables
    }
}
