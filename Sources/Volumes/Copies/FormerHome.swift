// Volumes whose service has gone on elsewhere. They are removed only where the new home has got every byte by a move; all
// others are kept aside under another name, since they may hold writes that no copy has.

import Glibc
import HostClient
import HostSupport
import Images
import Placement
import Workloads

package enum FormerHome {
    /// This host's volumes of an earlier epoch.
    private static func older(_ group: VolumeGroup, _ paths: MeshPaths) -> [ManagedVolume] {
        let records = VolumeRecords(paths: paths)
        return group.volumes.filter { records.record(of: $0).map { $0.epoch < group.epoch } ?? false }
            .map { ManagedVolume($0, in: paths) }
    }

    /// Whether this host has such volumes, and the new home has taken over.
    package static func isSuperseded(_ group: VolumeGroup, _ hosts: [DomainHosts.Host], _ paths: MeshPaths)
        -> Bool
    {
        let volumes = older(group, paths).map(\.title)
        guard !volumes.isEmpty, VolumeWriters(of: volumes, in: paths).launches.isEmpty,
            let home = hosts.first(where: { $0.hostStatus.host == group.home && $0.isAlive })?.hostStatus,
            volumes.allSatisfy({ (home.details.record(of: $0)?.epoch ?? 0) >= group.epoch })
        else { return false }
        // After a move they are the second copy, until there is a newer one.
        return group.copies == 1 || FileStatus(CopySender.receipt(group, paths)) == nil
            || hosts.contains {
                $0.hostStatus.details.copies(of: volumes).contains { $0.epoch >= group.epoch }
            }
    }

    package static func retire(_ group: VolumeGroup, _ paths: MeshPaths) throws {
        let receipt = try? FileContent.read(CopySender.receipt(group, paths), atMost: 1_024)
        let isMoved =
            receipt != nil
            && receipt
                == (try? CopySender(group, tries: 1, paths, move: MoveSource()))?.receipt(from: group.home)
        let store = try SnapshotStore(.own, of: group.volumes, in: paths)
        // The service may be moving back here meanwhile, which takes the same lock.
        for volume in older(group, paths) {
            try volume.refuseMounted()
            guard isMoved, FileStatus(volume.directory, followsLink: false)?.isLink == false else {
                try volume.setAside(paths)
                continue
            }
            // Rename first: half a volume must never look like a whole one.
            let run = try UserNamespaceRun.run([
                "mv", "-T", "--", volume.directory, "\(store.directory)/\(volume.name).moved",
            ])
            if run.hasSucceeded { VolumeRecords(paths: paths).forget(volume.title) }
        }
        store.remove()
    }
}

extension ManagedVolume {
    /// - Parameter title: `NAMESPACE/NAME`.
    package init(_ title: String, in paths: MeshPaths) {
        let namespace = String(title.prefix { $0 != "/" })
        let name = String(title.dropFirst(namespace.count + 1))
        self.init(namespace: namespace, name: name, directory: paths.volumeDirectory(name, of: namespace))
    }

    /// Makes the directory of its name in `tree` the volume, and keeps a former one aside.
    func take(from tree: String, _ paths: MeshPaths) throws {
        let home = FilePath.directory(of: directory)
        try PrivateDirectory.make(home, in: paths)
        try setAside(paths)
        let run = try UserNamespaceRun.run(["mv", "-T", "--", "\(tree)/\(name)", directory])
        guard run.hasSucceeded else {
            throw CommandError(
                "\(title) can't be made: \(ImageToolErrors.lastOutput(run.errorOutput))",
                fix: "check the room on the disk")
        }
        for changed in [home, paths.volumesDirectory] { try DiskSpace.syncOne(changed) }
    }

    /// A free path such as `data@a-20261224-120300`, which no workload can mount.
    func placeAside(_ paths: MeshPaths) -> String {
        let time = WallClock.rfc3339(WallClock.now()).filter(\.isNumber)
        var location =
            "\(directory)@\(ImageHost.ownName(paths) ?? "here")-\(time.prefix(8))-\(time.dropFirst(8))"
        while FileStatus(location, followsLink: false) != nil { location += "+" }
        return location
    }

    func setAside(_ paths: MeshPaths) throws {
        if FileStatus(directory, followsLink: false) != nil, case let place = placeAside(paths) {
            guard rename(directory, place) == 0 else { throw DiskSpace.failure(place) }
        }
        VolumeRecords(paths: paths).forget(title)
    }
}
