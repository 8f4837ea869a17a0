// Data that a program stores in its container's writable layer, outside any volume. Copies, moves and backups don't include it.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct WritableLayerData: Equatable {
    package let workload: String
    /// The path inside the container.
    package let directory: String
    package let bytes: Int

    package var json: JSON {
        .object(["workload": .text(workload), "directory": .text(directory), "bytes": .number(bytes)])
    }

    /// - Parameter host: the host's name, or empty for a standalone host.
    package func dataLossWarning(onHost host: String) -> String {
        "\(workload) keeps \(HumanReadable.bytes(bytes)) in \(directory)\(host.isEmpty ? "" : " on \(host)"), "
            + "which is not a volume: "
            + "copies, moves and backups skip these files, and mesh down or a new image discards them"
    }

    /// Instructions for moving the data into a volume. The files must be saved first, because the mounted volume would hide them.
    package var advice: String {
        let name: String = workload.split(separator: "/").last.map(String.init) ?? workload
        return "save them with mesh cp \(workload):\(directory) ./\(name)-data, "
            + "and add to its volumes: - ./\(name)-data:\(directory)"
    }

    /// Returns the data that this host's managed workloads store outside volumes.
    package static func findAllOnThisHost(_ paths: MeshPaths) -> [WritableLayerData] {
        DeploymentOrderDiskReader.specs(in: paths).keys.sorted().flatMap { dataOutsideVolumes(of: $0, paths) }
    }

    private static func dataOutsideVolumes(of name: WorkloadName, _ paths: MeshPaths) -> [WritableLayerData] {
        let changes: String = paths.managedWritableLayersDirectory(of: name)
        let found: [(directory: String, bytes: Int)] = FileBytes.entryNames(inDirectory: changes).sorted()
            .flatMap {
                number in
                writableLayers(in: "\(changes)/\(number)").flatMap {
                    likelyDataDirectories(inWritableLayer: $0.directory)
                }
            }
        return Dictionary(found, uniquingKeysWith: +).sorted { $0.key < $1.key }.map {
            WritableLayerData(workload: name.description, directory: $0.key, bytes: $0.value)
        }
    }

    /// Queries the hosts that run containers for data outside volumes. Skips hosts that are down or run an earlier release.
    /// Without an operator key, checks only this host.
    ///
    /// - Parameter chosen: the host to query, or nil for all hosts.
    /// - Returns: the files, and the queried hosts that didn't respond.
    package static func findOnHosts(only chosen: String? = nil, _ paths: MeshPaths) -> (
        found: [(host: String, files: WritableLayerData)], unchecked: [String]
    ) {
        let own: String = ImageServerWorkload.localHostName(paths) ?? ""
        var found: [(host: String, files: WritableLayerData)] =
            chosen ?? own == own ? findAllOnThisHost(paths).map { (own, $0) } : []
        let domain: DomainHosts? = DomainHosts.connectIfDomainStateReceived(paths)
        // Find the workloads that use images from the deployment orders as well as from the hosts' statuses. A host's status
        // lists a new workload's images only after a delay.
        let containers: Set<WorkloadName> = Set(
            DeploymentOrderDiskReader.specs(in: paths).filter { !$0.value.imageNames.isEmpty }.keys)
        let others: [String] = ((try? domain?.allHosts()) ?? []).filter(\.isAlive).map(\.hostStatus).filter {
            status in
            status.host != own && chosen ?? status.host == status.host
                && status.details.generation >= HostStatus.Details.projectsGeneration
                && status.assignments.keys.contains {
                    containers.contains($0.workload) || status.details.imagesOf.contains($0.workload)
                }
        }.map(\.host)
        guard !others.isEmpty, domain?.key != nil else { return (found, []) }
        let answers: [String: JSON] =
            (try? ConcurrentHostQueryClient(others, paths))?.queryAllHosts { _ in
                HostToHostQuery(kind: .ownFiles)
            }
            ?? [:]
        for (host, answer) in answers.sorted(by: { $0.key < $1.key }) {
            for item in answer.list {
                guard let workload = item["workload"].text, let directory = item["directory"].text else {
                    continue
                }
                found.append(
                    (
                        host,
                        WritableLayerData(
                            workload: workload, directory: directory, bytes: item["bytes"].integer ?? 0)
                    ))
            }
        }
        return (found, others.filter { answers[$0] == nil })
    }

    package static func unresponsiveHostWarning(for host: String) -> String {
        "cannot check whether containers on \(host) keep data outside their volumes: the host did not respond"
    }

    /// Writes a marker file for each movable workload that has data outside its volumes, removes the markers of the other
    /// workloads, and exits. Implements `MeshPaths.ownFilesSubcommand`.
    ///
    /// - Parameter movable: the workloads that could be handed over to another host.
    package static func updateMarkerFilesAndExit(movableWorkloads movable: Set<String>) -> Never {
        let paths: MeshPaths = .current()
        for name in DeploymentOrderDiskReader.specs(in: paths).keys {
            if movable.contains(name.description), !dataOutsideVolumes(of: name, paths).isEmpty {
                try? FileBytes.replace(paths.dataOutsideVolumesMarkerFile(of: name), with: [])
            } else {
                unlink(paths.dataOutsideVolumesMarkerFile(of: name))
            }
        }
        exit(0)
    }

    /// Returns the writable layer directory of each of an instance's programs. The first entry has an empty program name.
    static func writableLayers(in changes: String) -> [(program: String, directory: String)] {
        [("", changes)]
            + FileBytes.entryNames(inDirectory: changes + "/programs").map {
                ($0, "\(changes)/programs/\($0)")
            }
    }

    /// Returns the directories in a writable layer that appear to hold data. Scans in the user namespace, because the files may
    /// have owners that exist only there.
    static func likelyDataDirectories(inWritableLayer changes: String) -> [(directory: String, bytes: Int)] {
        let upper: String = changes + "/upper"
        guard FileStatus(upper) != nil else { return [] }
        let skipped: [String] =
            DataDirectoryHeuristic.skippedNames.sorted().flatMap { ["-name", $0, "-o"] } + ["-false"]
        let script: String = #"timeout 5 find "$@" -prune -o -type f -printf '%s /%P\0' | head -c 8000000"#
        let run: ExternalToolResult? = try? UserNamespaceRunner.runInUserNamespace(
            ["sh", "-c", script, "sh", upper, "-xdev", "("] + skipped + [")"])
        let files: [(path: String, bytes: Int)] = (run?.output ?? []).split(separator: 0).compactMap { line in
            let words: [Substring] = String(decoding: line, as: UTF8.self).split(separator: " ", maxSplits: 1)
            return words.count == 2 ? Int(words[0]).map { (String(words[1]), $0) } : nil
        }
        return DataDirectoryHeuristic.likelyDataDirectories(in: files)
    }
}
