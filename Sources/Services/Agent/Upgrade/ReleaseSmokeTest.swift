// Smoke-tests a release by running its executables once. Executables for another architecture, or with missing libraries, fail
// here before any workload depends on them.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

struct ReleaseSmokeTest {
    /// The directory that contains the five executables.
    let directory: String

    private static let launch = ["--name", "mesh/upgrade-trial", "--join", "--", "true"]

    /// Starts a test workload alongside the host's workloads, using the host's node and policy.
    func runOnHost() throws(CommandError) {
        try run([(.command, ["--version"]), (.launcher, Self.launch)], variables: [])
    }

    /// Starts a node, a workload and a runner in separate directories, isolated from the host's workloads.
    func runIsolated(from paths: MeshPaths) throws {
        let (runtime, state) = (paths.runtime + "/trial", paths.upgradeDirectory + "/trial")
        let own = MeshPaths(
            runtime: runtime, state: state, config: state + "/config", cache: state + "/cache")
        defer {
            for socket in [own.runnerSocket, own.topicsSocket] {
                if let process = InstalledRelease.listeningProcess(at: socket) {
                    _ = InstalledRelease.terminate(process)
                }
            }
            for path in [runtime, state] { _ = try? removeTree(path) }
        }
        for path in [runtime, state] {
            _ = try? removeTree(path)
            try KeyFiles.makeDirectory(path)
        }
        try run(
            [(.launcher, Self.launch), (.runner, ["--detach"]), (.command, ["ps"])],
            variables: [
                "MESH_RUNTIME_DIR=\(own.runtime)", "MESH_STATE_DIR=\(own.state)",
                "MESH_CONFIG_DIR=\(own.config)", "MESH_CACHE_DIR=\(own.cache)",
            ])
    }

    private func run(_ programs: [(ReleaseFile, [String])], variables: [String]) throws(CommandError) {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 60_000
        for (file, arguments) in programs {
            // Go through a shell, so that `env` doesn't mistake a path that contains `=` for a variable.
            let run: ExternalToolResult = try ExternalToolResult.run(
                ["env"] + variables + ["sh", "-c", "exec \"$@\"", "sh", file.path(in: directory)] + arguments,
                hasStalled: { MonotonicTime.millisecondsExcludingSuspend() > deadline })
            guard !run.hasSucceeded else { continue }
            let said: String = run.errorOutput.split(separator: "\n").joined(separator: " ")
            throw CommandError(
                "the new release cannot start a workload "
                    + "(\(said.isEmpty ? "\(file.rawValue): \(run.lastFailure)" : said))",
                fix: "use a release built for this host")
        }
    }
}
