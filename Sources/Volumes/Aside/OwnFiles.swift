// Data that a program keeps in its container's own files, where no volume is mounted. No copy, move or backup has it.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct OwnFiles: Equatable {
    package let workload: String
    /// The path inside the container.
    package let directory: String
    package let bytes: Int

    package var json: JSON {
        .object(["workload": .text(workload), "directory": .text(directory), "bytes": .number(bytes)])
    }

    /// - Parameter host: empty for a host that is alone.
    package func warning(on host: String) -> String {
        "\(workload) keeps \(Amount.bytes(bytes)) in \(directory)\(host.isEmpty ? "" : " on \(host)"), "
            + "which is not a volume: "
            + "copies, moves and backups skip these files, and mesh down or a new image discards them"
    }

    /// A volume hides the files that are at its place, so they have to be saved first.
    package var advice: String {
        let name: String = workload.split(separator: "/").last.map(String.init) ?? workload
        return "save them with mesh cp \(workload):\(directory) ./\(name)-data, "
            + "and add to its volumes: - ./\(name)-data:\(directory)"
    }

    /// Those of this host's managed workloads.
    package static func here(_ paths: MeshPaths) -> [OwnFiles] {
        StoredOrders.specs(in: paths).keys.sorted().flatMap { all(of: $0, paths) }
    }

    private static func all(of name: WorkloadName, _ paths: MeshPaths) -> [OwnFiles] {
        let changes: String = paths.managedChangesDirectory(name)
        let found: [(directory: String, bytes: Int)] = FileBytes.names(in: changes).sorted().flatMap {
            number in
            layers(in: "\(changes)/\(number)").flatMap { data(in: $0.directory) }
        }
        return Dictionary(found, uniquingKeysWith: +).sorted { $0.key < $1.key }.map {
            OwnFiles(workload: name.description, directory: $0.key, bytes: $0.value)
        }
    }

    /// Those of these hosts. A host that doesn't answer, or has an earlier release, is left out.
    ///
    /// - Parameter chosen: nil for all hosts.
    package static func all(on chosen: String? = nil, _ paths: MeshPaths) -> [(host: String, files: OwnFiles)]
    {
        let own: String = ImageHost.ownName(paths) ?? ""
        var found: [(host: String, files: OwnFiles)] =
            chosen ?? own == own ? here(paths).map { (own, $0) } : []
        let domain: DomainHosts? = DomainHosts.ofVolumes(paths)
        let others: [String] = ((try? domain?.all()) ?? []).filter(\.isAlive).map(\.hostStatus).filter {
            status in
            status.host != own && chosen ?? status.host == status.host
                && status.details.generation >= HostStatus.Details.currentGeneration
                && status.assignments.keys.contains { status.details.imagesOf.contains($0.workload) }
        }.map(\.host)
        guard !others.isEmpty, domain?.key != nil, let calls = try? HostCalls(others, paths) else {
            return found
        }
        for (host, answer) in calls.answers(to: { _ in HostQuery(kind: .ownFiles) }).sorted(by: {
            $0.key < $1.key
        }) {
            for item in answer.list {
                guard let workload = item["workload"].text, let directory = item["directory"].text else {
                    continue
                }
                found.append(
                    (
                        host,
                        OwnFiles(workload: workload, directory: directory, bytes: item["bytes"].integer ?? 0)
                    ))
            }
        }
        return found
    }

    /// The hidden subcommand `MeshPaths.ownFilesSubcommand`.
    ///
    /// - Parameter movable: the workloads that could be handed over.
    package static func markForReboot(_ movable: Set<String>) -> Never {
        let paths: MeshPaths = .current()
        for name in StoredOrders.specs(in: paths).keys {
            if movable.contains(name.description), !all(of: name, paths).isEmpty {
                try? FileBytes.replace(paths.ownFilesMark(of: name), with: [])
            } else {
                unlink(paths.ownFilesMark(of: name))
            }
        }
        exit(0)
    }

    /// The directories of changes of an instance's images. The program is empty for the first one.
    static func layers(in changes: String) -> [(program: String, directory: String)] {
        [("", changes)] + FileBytes.names(in: changes + "/programs").map { ($0, "\(changes)/programs/\($0)") }
    }

    /// The files may belong to ids that only the user namespace has.
    static func data(in changes: String) -> [(directory: String, bytes: Int)] {
        let upper: String = changes + "/upper"
        guard FileStatus(upper) != nil else { return [] }
        let skipped: [String] = DataGuess.skippedNames.sorted().flatMap { ["-name", $0, "-o"] } + ["-false"]
        let script: String = #"timeout 5 find "$@" -prune -o -type f -printf '%s /%P\0' | head -c 8000000"#
        let run: ToolRun? = try? UserNamespaceRun.run(
            ["sh", "-c", script, "sh", upper, "-xdev", "("] + skipped + [")"])
        let files: [(path: String, bytes: Int)] = (run?.output ?? []).split(separator: 0).compactMap { line in
            let words: [Substring] = String(decoding: line, as: UTF8.self).split(separator: " ", maxSplits: 1)
            return words.count == 2 ? Int(words[0]).map { (String(words[1]), $0) } : nil
        }
        return DataGuess.directories(of: files)
    }
}
