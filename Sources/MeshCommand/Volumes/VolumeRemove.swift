import AgentLogic
import ArgumentParser
import HostClient
import HostSupport
import Images
import Placement
import Volumes

struct VolumeRemove: Command {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove volumes, with their data and their copies.",
        discussion: """
            On a host that has only a copy of a volume, that copy is removed. Exit codes: 0 they are gone; 1 one is in use, \
            or there is none of that name.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind's path such as ./data; one or several.") var names:
        [String]
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        try VolumeRemoval(directories: options.directories.value, isJSON: options.json).remove(names)
    }
}

struct VolumeRemoval {
    let directories: MeshDirectories
    let isJSON: Bool

    func remove(_ names: [String]) throws -> CommandOutput {
        let paths = directories.paths
        let records = VolumeRecords(paths: paths)
        let copied = names.filter {
            FileStatus(ManagedVolume($0, in: paths).directory) == nil && !records.copies(of: [$0]).isEmpty
        }
        let volumes = try names.filter { !copied.contains($0) }.map { try ManagedVolume.named($0, in: paths) }
        for volume in volumes {
            try volume.refuseRunning(directories)
            try volume.refuseMounted()
        }
        var answer = CommandOutput(text: "")
        for name in copied {
            for record in records.copies(of: [name]) {
                try HeldCopy(of: record.volumes, paths).remove(record)
            }
            answer.text +=
                VolumeOutcome(ManagedVolume(name, in: paths), "this host's copy is removed").answer(
                    json: isJSON
                ).text
        }
        for volume in volumes {
            let target: String? = volume.isUsersDirectory ? volume.linkTarget : nil
            let run = try UserNamespaceRun.removeTrees([volume.directory])
            guard run.hasSucceeded else {
                throw CommandError(
                    "\(volume.title) can't be removed: \(ImageToolErrors.lastOutput(run.errorOutput))",
                    fix: "try again")
            }
            records.forget(volume.title)
            answer.warning += try removeCopies(of: volume.title)
            let outcome: String = target.map { "is removed, and \($0) stays as it is" } ?? "is removed"
            answer.text += VolumeOutcome(volume, outcome).answer(json: isJSON).text
        }
        return answer
    }

    /// Removes the copies that came from this host: a former home's volume has nothing to do with its successor's copies.
    ///
    /// - Returns: a line for each one that stays.
    private func removeCopies(of volume: String) throws -> String {
        let paths = directories.paths
        guard let hosts = DomainHosts.ofVolumes(paths), let own = ImageHost.ownName(paths) else { return "" }
        let group = try hosts.groups().first { $0.volumes.contains(volume) }
        guard group?.home ?? own == own else { return "" }
        if let group { try SnapshotStore(.own, of: group.volumes, in: paths).remove() }
        var left = ""
        for host in try hosts.all()
        where host.hostStatus.details.copies(of: [volume]).contains(where: { $0.source == own }) {
            let name = host.hostStatus.host
            if host.isAlive, (try? HostLink(to: name, paths).ask(.drop(volume: volume))) != nil { continue }
            left +=
                Table.visible("mesh: \(name) keeps its copy; remove it there: mesh volume remove \(volume)")
                + "\n"
        }
        return left
    }
}
