// The processes of this host's managed instances, for `mesh compose top` and `mesh compose kill`.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import SystemIO
import Workloads

package enum InstanceProcesses {
    /// Builds the query for the processes of `workloads`.
    ///
    /// - Parameter signal: a signal to send to the program of each running instance.
    package static func makeProcessQuery(about workloads: [WorkloadName], signal: Int32? = nil)
        -> HostToHostQuery
    {
        let details: JSON = .object([
            "workloads": .list(workloads.map { .text($0.description) }),
            "signal": signal.map { .number(Int($0)) } ?? .null,
        ])
        return HostToHostQuery(kind: .processes, details: details)
    }

    /// Answers a process query with an object for each process: `workload`, `instance`, `user`, `pid`, `parent` and `command`. If
    /// the query has a signal, sends that signal instead and returns an empty list.
    static func answerProcessQuery(
        _ query: HostToHostQuery, _ paths: MeshPaths, mayOperate covers: (String) -> Bool
    ) throws -> JSON {
        let names = Set(query.details["workloads"].list.compactMap(\.text))
        guard names.allSatisfy(covers) else {
            throw CommandError(
                "the caller has no operator key that covers all of \(names.sorted().joined(separator: ", "))",
                fix: "run this command on a manager (see mesh hosts)")
        }
        let instances: [ManagedWorkload] = (try RunnerClient(paths)?.listInstances() ?? []).filter {
            $0.process != 0 && names.contains($0.workload.description)
        }
        if let number = query.details["signal"].integer {
            // Send the signal to each instance's launcher process, which normally passes it on to the program.
            for instance in instances
            where kill(instance.process, Int32(clamping: number)) < 0 && errno != ESRCH {
                throw CommandError(
                    "can't send signal \(number) to \(instance.slot): \(errorText(errno))", fix: "see mesh ps"
                )
            }
            return .list([])
        }
        let children: [Int32: [ListedProcess]] = Dictionary(grouping: ListedProcess.all(), by: \.parent)
        return .list(instances.flatMap { processRows(of: $0, children) })
    }

    private static func processRows(of instance: ManagedWorkload, _ children: [Int32: [ListedProcess]])
        -> [JSON]
    {
        var pending: [ListedProcess] = children[instance.process] ?? []
        var found: [ListedProcess] = []
        while let process = pending.popLast() {
            guard process.name != "mesh-sidecar" else { continue }
            pending += children[process.id] ?? []
            // Omit mesh's own processes: the launcher's direct children (its init process and helpers), and any nested init
            // process that runs `mesh-launch`.
            if process.parent != instance.process, process.name != "init" || process.hasOwnExecutable {
                found.append(process)
            }
        }
        return found.sorted { $0.id < $1.id }.map {
            .object([
                "workload": .text(instance.workload.description),
                "instance": .number(Int(instance.number) + 1),
                "user": .text($0.user), "pid": .number(Int($0.id)), "parent": .number(Int($0.parent)),
                "command": .text($0.command),
            ])
        }
    }
}

private struct ListedProcess {
    let id: Int32
    let parent: Int32
    let name: String
    let user: String

    static func all() -> [ListedProcess] {
        FileBytes.entryNames(inDirectory: "/proc").compactMap { Int32($0) }.compactMap { id in
            let lines: [Substring] = (FileBytes.readText("/proc/\(id)/status") ?? "").split(separator: "\n")
            func statusField(_ name: String) -> String? {
                lines.first { $0.hasPrefix(name) }?.split(separator: "\t").dropFirst().first.map(String.init)
            }
            return statusField("PPid:").flatMap { Int32($0) }.map {
                ListedProcess(
                    id: id, parent: $0, name: statusField("Name:") ?? "", user: statusField("Uid:") ?? "")
            }
        }
    }

    /// Whether the process runs an executable other than `mesh-launch`. Distinguishes an image's `init` from the launcher's.
    var hasOwnExecutable: Bool { !FilePath.resolvingSymlinks("/proc/\(id)/exe").hasSuffix("/mesh-launch") }

    var command: String {
        let words: [ArraySlice<UInt8>] = (FileBytes.read("/proc/\(id)/cmdline") ?? []).split(separator: 0)
        return words.isEmpty
            ? "[\(name)]" : words.map { String(decoding: $0, as: UTF8.self) }.joined(separator: " ")
    }
}
