// Deletes a project's data on this host, or keeps the data under another name. The request may come from a command on this host
// or on another host.

import AgentLogic
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import SystemIO
import Workloads

extension ServiceDataDiscardRequest {
    package var query: HostToHostQuery {
        func jsonStringList(_ values: [some CustomStringConvertible]) -> JSON {
            .list(values.map { .text($0.description) })
        }
        return HostToHostQuery(
            kind: .discard,
            details: .object([
                "owners": jsonStringList(owners), "removed": jsonStringList(removedVolumes),
                "retired": jsonStringList(retiredVolumes),
                "image_volumes": .bool(removesImageVolumes), "states": jsonStringList(removedStates),
            ]))
    }

    /// Decodes a request from another host. That host's permission is checked only for the services in `owners`, and for those
    /// that use the named volumes. So a request is rejected if it names data outside the namespaces of `owners`.
    package init(_ query: HostToHostQuery) throws {
        func stringsInDetails(_ key: String) -> [String] { query.details[key].list.compactMap(\.text) }
        self.init(owners: try stringsInDetails("owners").map { try WorkloadName(argument: $0) })
        (removedVolumes, retiredVolumes) = (stringsInDetails("removed"), stringsInDetails("retired"))
        removesImageVolumes = query.details["image_volumes"].bool == true
        removedStates = try stringsInDetails("states").map { try WorkloadName(argument: $0) }
        let namespaces = Set(owners.map(\.namespace))
        let areOwn: Bool = volumes.allSatisfy { title in
            let parts: [String] = title.split(separator: "/", maxSplits: 1).map(String.init)
            return parts.count == 2 && title == parts.joined(separator: "/") && namespaces.contains(parts[0])
                && (try? ConfigurationGrammar.parseVolumeName(parts[1])) == parts[1]
        }
        guard areOwn, Set(owners).isSuperset(of: removedStates) else { throw HostMessage.unexpected }
    }

    /// Deletes the selected data or keeps it under another name, and returns messages for the user. Throws if a service in
    /// `owners` is running.
    package func removeOrSetAsideLocalData(_ directories: MeshDirectories) throws -> [String] {
        let paths: MeshPaths = directories.paths
        let running: [ManagedWorkload] = try RunnerClient(paths)?.listInstances() ?? []
        if let instance = running.first(where: { $0.process != 0 && owners.contains($0.workload) }) {
            throw CommandError(
                "\(instance.slot) was restarted, so its data was not removed", fix: "rerun the command")
        }
        var lines: [String] = []
        for title in removedVolumes {
            let volume = ManagedVolume(title, in: paths)
            let hasData: Bool = FileStatus(volume.directory) != nil
            if hasData { _ = try VolumeRemover(of: [title], directories) }
            if !VolumeRecordStore(paths: paths).recordsOfCopies(containing: [title]).isEmpty {
                _ = try VolumeRemover(of: [title], directories)
            }
            if hasData { lines.append("\(title): removed") }
        }
        for volume in retiredVolumes.map({ ManagedVolume($0, in: paths) })
        where FileStatus(volume.directory) != nil {
            try volume.requireNotRunning(directories)
            try volume.requireNoMounts()
            if rmdir(volume.directory) < 0 {
                lines.append(
                    "\(volume.qualifiedName): kept this anonymous volume under a new name "
                        + "(see mesh volume list); the next start gets an empty one"
                )
            }
            try volume.setAsideAndRemoveRecords(paths)
        }
        for name in owners where removesImageVolumes {
            let changes: String = paths.managedWritableLayersDirectory(of: name)
            let parents: [String] = FileBytes.entryNames(inDirectory: changes).flatMap {
                WritableLayerData.writableLayers(in: "\(changes)/\($0)")
            }
            .map { $0.directory + "/volumes" }
            try VolumeRemover.removeDirectoryTrees(
                parents.flatMap { parent in
                    FileBytes.entryNames(inDirectory: parent).map { "\(parent)/\($0)" }
                },
                describedAs: "the image's volumes of \(name)")
        }
        for name in removedStates where FileStatus(paths.stateDataDirectory(name)) != nil {
            try VolumeRemover.removeDirectoryTrees(
                [paths.stateDataDirectory(name)], describedAs: "the state of \(name)")
            lines.append("\(name): removed its keys from mesh's built-in Redis store (state.mesh)")
        }
        return lines
    }
}
