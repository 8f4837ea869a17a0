// `mesh volume restore`: replaces volumes with a copy, a backup, an archive or a version that was set aside, and lets their services continue with them.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import SystemIO
import Workloads

package struct VolumeRestoration {
    package enum Source: Equatable {
        case copy
        /// Without a place, the backup comes from the place that the service's file names.
        case backup(place: String?)
        case file(String)
    }

    package private(set) var volumes: [ManagedVolume] = []
    /// Continues a sentence that starts with a volume's name.
    package private(set) var outcome: String = ""
    package private(set) var remarks: [String] = []
    private var pauses: [ServicePause] = []

    package init(of title: String, from source: Source, _ directories: MeshDirectories) throws {
        do { try restore(title, from: source, directories) } catch {
            for pause in pauses { pause.resumeAfterFailure() }
            throw error
        }
        for pause in pauses { try pause.resume() }
    }

    /// Pauses the other services of a volume's project. The services that mount the volume itself are the user's to stop.
    private mutating func pauseServices(besides volume: String, _ paths: MeshPaths) throws {
        guard let runner = try RunnerClient(paths) else { return }
        let hosts: DomainHosts = try VolumeRecovery.living(volume, paths)?.1 ?? DomainHosts(own: runner)
        guard let group = try hosts.groups().first(where: { $0.volumes.contains(volume) }) else { return }
        let own: [String] = group.part(with: volume).workloads
        let pause = try ServicePause(
            of: group.members.map(\.spec.workload).filter { !own.contains($0.description) }, hosts)
        pauses.append(pause)
        for name in pause.names {
            Notices.send("mesh: \(name) is stopped during the restore, and its data is restored too\n")
        }
        try pause.begin()
        try hosts.waitUntilEnded(pause.names)
    }

    private mutating func restore(_ title: String, from source: Source, _ directories: MeshDirectories) throws {
        let paths: MeshPaths = directories.paths
        let parts: [String] = title.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        if title.hasSuffix(ManagedVolume.editedFilesSuffix) {
            throw CommandError(
                "\(title) has only the single files that edits have replaced",
                fix: "export them on its host: mesh volume backup \(title) FILE")
        }
        if source == .copy, title.contains("@") {
            try useAside(ManagedVolume(title, in: paths), directories)
            return
        }
        guard parts.count == 2, WorkloadName.isLabel(parts[0]),
            (try? ConfigurationGrammar.volumeName(parts[1])) != nil
        else {
            throw CommandError(
                "\"\(title)\" is not a valid volume name", fix: "write NAMESPACE/NAME", exitCode: 64)
        }
        let volume = ManagedVolume(title, in: paths)
        if source == .copy, let (group, hosts) = try VolumeRecovery.living(volume.title, paths) {
            try VolumeRecovery.refuseRunning(volume.title, paths)
            try pauseServices(besides: volume.title, paths)
            let (host, record) = try VolumeRecovery.useNewestCopy(group, hosts)
            volumes = group.volumes.filter(record.volumes.contains).map { ManagedVolume($0, in: paths) }
            outcome = "is as it was on \(record.source) \(record.age) ago, and \(host) is its home"
            return
        }
        try volume.refuseRunning(directories)
        switch source {
        case .copy: try useOwnCopy(of: volume, paths)
        case .backup(let place):
            try VolumeRecovery.refuseChangingHome(volume.title, paths)
            let (restored, age) = try BackupRestore.restore(volume, from: place, directories) {
                try pauseServices(besides: volume.title, paths)
            }
            (volumes, outcome) = (restored, "is as it was backed up \(Amount.duration(seconds: age)) ago")
        case .file(let file):
            try ArchiveRestore.restore(volume, from: file, paths)
            (volumes, outcome) = ([volume], "is as \(file) has it")
        }
        remarks = try VolumeRecovery.afterRestore(of: volume.title, paths)
        if case .backup = source { remarks.append(try BackupRestore.resume(volume, paths)) }
        remarks.removeAll(where: \.isEmpty)
    }

    private mutating func useAside(_ aside: ManagedVolume, _ directories: MeshDirectories) throws {
        let paths: MeshPaths = directories.paths
        let volume: ManagedVolume = aside.original(paths)
        (volumes, outcome) = ([volume], "is as \(aside.name) had it, and its former content is set aside")
        guard let (group, hosts) = try VolumeRecovery.living(volume.title, paths) else {
            try volume.refuseRunning(directories)
            try aside.replaceOriginal(paths)
            remarks = try VolumeRecovery.afterRestore(of: volume.title, paths)
            return
        }
        // A version that was set aside a moment ago isn't in a status yet, so only a known place counts against it.
        let owners: [String] = try hosts.all().map(\.hostStatus).filter { $0.volumes.contains(aside.title) }
            .map(\.host)
        if let owner = owners.first, !owners.contains(group.home) {
            throw CommandError(
                "\(aside.title) is on \(owner), and \(group.title) on \(group.home)",
                fix: "move them to one host first: mesh volume move \(volume.title) \(owner)")
        }
        guard try !owners.isEmpty || HostInventory.ask(group.home, paths).volumes.contains(aside.title) else {
            throw CommandError("there is no volume \"\(aside.title)\"", fix: "see mesh volume list")
        }
        var move = try GroupMove(group, to: group.home, hosts)
        move.aside = aside.title
        _ = try move.carryOut(returns: true)
    }

    private mutating func useOwnCopy(of volume: ManagedVolume, _ paths: MeshPaths) throws {
        guard var record = VolumeRecords(paths: paths).copies(of: [volume.title]).first else {
            throw CommandError(
                "this host has no copy of \(volume.title)",
                fix: "specify an archive created by mesh volume backup",
                exitCode: 64)
        }
        // A new id tells a person's choice from a takeover that broke off.
        record.lineages = record.lineages.mapValues { Lineage(id: .random(in: 0 ... .max), point: $0.point) }
        try HeldCopy(of: record.volumes, paths).adopt(record, only: record.volumes)
        volumes = record.volumes.map { ManagedVolume($0, in: paths) }
        outcome = "is as it was on \(record.source) \(record.age) ago"
    }
}
