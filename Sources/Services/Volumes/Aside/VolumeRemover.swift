// Deletes volumes of this host, with their copies.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Primitives
import SystemIO
import Workloads

package struct VolumeRemover {
    package private(set) var outcomes: [(volume: ManagedVolume, text: OutcomeText)] = []
    /// A warning line for each host that still has a copy.
    package private(set) var warning: String = ""
    private var removedVolumes: [String] = []
    /// The volumes whose copies were removed, keyed by the host that stored the copies.
    private var removedCopies: [String: [String]] = [:]
    private let directories: MeshDirectories
    private var paths: MeshPaths { directories.paths }

    /// Throws if a volume's home is streaming its journal to this host's copy, on which the home's syncs then rely.
    package static func requireNoSynchronousCopy(of names: [String], _ paths: MeshPaths) throws {
        for record in VolumeRecordStore(paths: paths).recordsOfCopies(containing: names)
        where record.journalPosition != nil
            && FileBytes.isLocked(StoredJournal(session: record.session, paths).directory)
        {
            throw CommandError(
                "this host's copy of \(record.volumes.joined(separator: ", ")) is the synchronous copy for \(record.source), and is in use",
                fix: "move the copy away with mesh hosts drain, or apply sync: false first")
        }
    }

    /// Removes the named volumes. If this host has only a copy of a volume, removes that copy.
    package init(of names: [String], _ directories: MeshDirectories) throws {
        self.directories = directories
        let records = VolumeRecordStore(paths: paths)
        let copied: [String] = names.filter {
            FileStatus(ManagedVolume($0, in: directories.paths).directory) == nil
                && !records.recordsOfCopies(containing: [$0]).isEmpty
        }
        let volumes: [ManagedVolume] = try names.filter { !copied.contains($0) }.map {
            try ManagedVolume.named($0, in: directories.paths)
        }
        for volume in volumes {
            try volume.requireNotRunning(directories)
            try volume.requireNoMounts()
            // Allow a bind-mounted user directory to be in use, because only mesh's link to the directory is removed.
            guard
                volume.isBindMountLink
                    || VolumeWriterProcesses(of: [volume.qualifiedName], in: paths).launches.isEmpty
            else {
                throw CommandError(
                    "\(volume.qualifiedName) is in use by a program that isn't managed, such as one of mesh run",
                    fix: "find the program with mesh status, and stop it first")
            }
        }
        removedVolumes = volumes.map(\.qualifiedName)
        if let own = ImageServerWorkload.localHostName(paths) { removedCopies[own] = copied }
        for name in copied {
            for record in records.recordsOfCopies(containing: [name]) {
                try StoredVolumeCopy(of: record.volumes, paths).removeCopyAndRecord(record)
            }
            outcomes.append(
                (
                    ManagedVolume(name, in: paths),
                    OutcomeText("removed this host's copy", json: "this host's copy is removed")
                ))
        }
        for volume in volumes {
            let target: String? = volume.isBindMountLink ? volume.linkTarget : nil
            try VolumeRemover.removeDirectoryTrees([volume.directory], describedAs: volume.qualifiedName)
            records.removeRecords(volume.qualifiedName)
            let left: String = try removeCopies(of: volume.qualifiedName)
            warning += left
            outcomes.append(
                (
                    volume,
                    target.map {
                        OutcomeText(
                            "removed; the linked directory \($0) was kept",
                            json: "is removed, and \($0) stays as it is")
                    } ?? .removed
                ))
        }
    }

    /// Waits until the hosts' statuses no longer list the removed data, because the next command chooses home hosts from those
    /// statuses.
    package func waitUntilHostsReportRemoval() throws(CommandError) {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let own = ImageServerWorkload.localHostName(paths)
        else {
            return
        }
        try hosts.waitUntilAllLiveHostsSatisfy { status in
            status.details.volumeCopies(containingAnyOf: removedCopies[status.host] ?? []).isEmpty
                && (status.host != own || status.volumes.isDisjoint(with: removedVolumes))
        }
    }

    static func removeDirectoryTrees(_ directories: [String], describedAs subject: String)
        throws(CommandError)
    {
        guard !directories.isEmpty else { return }
        let run: ExternalToolResult = try UserNamespaceRunner.removeTrees(directories)
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot remove \(subject): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "try again")
        }
    }

    /// Removes the copies of `volume` that this host sent to other hosts. Does nothing if the volume has since moved to another host.
    ///
    /// - Returns: a warning line for each copy that couldn't be removed.
    private mutating func removeCopies(of volume: String) throws -> String {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let own = ImageServerWorkload.localHostName(paths)
        else {
            return ""
        }
        let group = try hosts.volumeGroups().first { $0.volumes.contains(volume) }
        guard group?.home ?? own == own else { return "" }
        if let group { try SnapshotStore(.own, of: group.volumes, in: paths).deleteStoreDirectory() }
        var left = ""
        for host in try hosts.allHosts()
        where host.hostStatus.details.volumeCopies(containingAnyOf: [volume]).contains(where: {
            $0.source == own
        }) {
            let name = host.hostStatus.host
            if host.isAlive,
                (try? AuthenticatedHostConnection(to: name, paths).request(.drop(volume: volume))) != nil
            {
                removedCopies[name, default: []].append(volume)
                continue
            }
            left +=
                Table.sanitized("mesh: \(name) keeps its copy; remove it there: mesh volume remove \(volume)")
                + "\n"
        }
        return left
    }
}
