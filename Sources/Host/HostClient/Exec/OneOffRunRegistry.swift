// Tracks the programs that `mesh run` has started on this host. Each program is described by a JSON file beside its config in
// `STATE/runs`. The files are named after the launcher's process id.

import AgentLogic
import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct OneOffRunRegistry {
    private let paths: MeshPaths

    package init(_ paths: MeshPaths) { self.paths = paths }

    package var directory: String { paths.state + "/runs" }

    /// Returns the path of the JSON file that describes a `mesh run` program, given the path of the program's config file.
    package static func recordPath(forConfigFile configuration: String) -> String {
        configuration.dropLast(".yaml".count) + ".json"
    }

    package func runs(in namespace: String) -> [OneOffRun] { runsWithLauncherPIDs(in: namespace).map(\.run) }

    private func runsWithLauncherPIDs(in namespace: String) -> [(run: OneOffRun, process: pid_t)] {
        FileBytes.entryNames(inDirectory: directory).filter {
            $0.hasPrefix(namespace + ".") && $0.hasSuffix(".yaml")
        }
        .compactMap { name in
            // The process ID in the file's name may have been reused, so check that the process has this config file among its
            // arguments.
            guard let process = name.split(separator: ".").dropLast().last.flatMap({ pid_t($0) }),
                FileBytes.read("/proc/\(process)/cmdline")?.contains("/runs/\(name)\0".utf8) == true,
                let bytes = FileBytes.read(
                    OneOffRunRegistry.recordPath(forConfigFile: "\(directory)/\(name)")),
                let run = JSON(parsing: bytes).flatMap(OneOffRun.init)
            else { return nil }
            return (run, process)
        }
    }

    /// Stops the runs, and kills those that are left after the timeout.
    package func stopRuns(_ ids: [String], in namespace: String, timeoutMilliseconds: Int)
        throws(CommandError)
    {
        let processes: [(id: pid_t, handle: Int32)] = runsWithLauncherPIDs(in: namespace).filter {
            ids.contains($0.run.id)
        }
        .map { ($0.process, mesh_pidfd_open($0.process)) }.filter { $0.1 >= 0 }
        defer { for process in processes { close(process.handle) } }
        for (signal, milliseconds) in [(SIGTERM, timeoutMilliseconds), (SIGKILL, 10_000)] {
            let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + milliseconds
            for process in processes where Poll.pendingEvents(of: .input(process.handle)) == 0 {
                kill(process.id, signal)
            }
            let haveEnded: Bool = processes.allSatisfy {
                Poll.wait(
                    for: .input($0.handle),
                    milliseconds: max(0, deadline - MonotonicTime.millisecondsExcludingSuspend())
                )
                    == .ready
            }
            if haveEnded { return }
        }
        throw CommandError("a one-off run of \(namespace) doesn't end", fix: "see mesh status")
    }

    // MARK: Queries from other hosts

    /// Builds a query for the one-off runs of a namespace.
    ///
    /// - Parameter ended: the IDs of the runs to stop before responding.
    package static func makeListOrStopQuery(
        namespace: String, stopping ended: [String] = [], timeoutMilliseconds: Int = 0
    )
        -> HostToHostQuery
    {
        HostToHostQuery(
            kind: .runs, name: namespace,
            details: .object(["end": .list(ended.map(JSON.text)), "timeout": .number(timeoutMilliseconds)]))
    }

    /// Stops the `mesh run` programs that the query names, and returns those that still run. Both steps cover only workloads that
    /// the caller is authorized to control.
    ///
    /// - Parameter covers: returns whether the caller is authorized to control a workload.
    package func handleQuery(_ query: HostToHostQuery, mayOperate covers: (String) -> Bool)
        throws(CommandError)
        -> JSON
    {
        let namespace: String = query.name ?? ""
        func runsCallerMayOperate() -> [OneOffRun] {
            runs(in: namespace).filter { covers($0.workload.description) }
        }
        let ended: [String] = query.details["end"].list.compactMap(\.text)
        try stopRuns(
            runsCallerMayOperate().map(\.id).filter(ended.contains), in: namespace,
            timeoutMilliseconds: min(max(0, query.details["timeout"].integer ?? 0), 3_600_000))
        return .list(runsCallerMayOperate().map(\.json))
    }
}

extension OneOffRun {
    package var json: JSON {
        .object([
            "workload": .text(workload.description), "id": .text(id), "image": .text(image),
            "volumes": .list(volumes.map(JSON.text)), "started": .number(startedAt),
        ])
    }

    package init?(_ json: JSON) {
        guard let workload = json["workload"].text.flatMap({ try? WorkloadName(argument: $0) }),
            let id = json["id"].text
        else { return nil }
        self.init(workload: workload, id: id)
        (image, startedAt) = (json["image"].text ?? "", json["started"].integer ?? 0)
        volumes = json["volumes"].list.compactMap(\.text)
    }
}
