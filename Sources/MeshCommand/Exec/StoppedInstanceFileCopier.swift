// Implements `mesh cp` for a stopped service. The launcher mounts the instance's files and performs the transfer, without
// starting the service's program.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Orders
import Placement
import Primitives
import Workloads

struct StoppedInstanceFileCopier {
    private let slot: Slot
    @Boxed private var spec: WorkloadSpec
    private let paths: MeshPaths

    /// Creates a copier for the stopped instance that `text` names. Returns nil if such an instance is running on this host, or
    /// unless `text` matches exactly one workload deployed by `mesh apply`.
    init?(of text: String, _ paths: MeshPaths) throws {
        guard (try? Instance.instances(matching: text, in: paths)) == nil else { return nil }
        let specs: [WorkloadName: WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths)
        let names: [WorkloadName] = ManagedNames.matching(
            MeshDNSNames.replacingUnderscores(text.prefix { $0 != "." }.description), among: Array(specs.keys)
        )
        guard names.count == 1, let spec = specs[names[0]] else { return nil }
        (slot, self.paths) = (Slot(names[0], InstanceName(text).number ?? 0), paths)
        self.spec = spec
    }

    /// Returns the remote host that has the instance's files, or nil if they are on this host.
    func remoteHostHoldingFiles() throws -> RemoteExecTarget? {
        guard let runner = try RunnerClient(paths), let domain = try DomainHosts(runner),
            DeploymentOrderDiskReader.readDeploymentOrder(
                forKey: PlacementOrder.storeKey(of: slot.workload), scope: .domain, in: paths)?.spec != nil
        else { return nil }
        let (here, hosts): (String, [DomainHosts.Host]) = (
            try domain.placedWorkloads().host, try domain.allHosts()
        )
        let rows: [PsRow] = try PsReport.allInstanceRows(runner).filter {
            $0.kept.slot == slot && !$0.isStoppedWithoutInstance
        }
        let last: String? = rows.min { $0.kept.duration < $1.kept.duration }.map { $0.host ?? here }
        guard
            let name = spec.placement.home.isEmpty
                ? last ?? (hosts.count > 1 ? nil : here) : spec.placement.home
        else {
            throw CommandError("\(slot) has never run, so no host has its files yet", fix: "start it first")
        }
        guard name != here else { return nil }
        guard let host = hosts.first(where: { $0.hostStatus.host == name }), host.isAlive, host.reportsReads
        else {
            throw CommandError(
                "the files of \(slot) are on \(name), which is not responding or runs an earlier release",
                fix: "start the instance first, or see mesh hosts")
        }
        return RemoteExecTarget(
            host: name, workload: slot.workload.description, instance: "\(slot.workload).\(slot.number + 1)",
            reportsReads: true)
    }

    func perform(_ transfer: FileTransfer) throws -> Never {
        guard let given = spec.decodedConfiguration, !given.image.name.isEmpty, given.programs.isEmpty else {
            throw CommandError(
                "\(slot) isn't running, and has no single image whose files could be mounted",
                fix: "start it first")
        }
        if case .number(let count) = spec.placement.count, slot.number >= count, spec.placement.range == nil {
            throw CommandError("\(slot.workload) has no instance \(slot.number + 1)", fix: "see mesh ps")
        }
        var configuration = WorkloadConfiguration(workload: given.workload)
        (configuration.image, configuration.user, configuration.restart) = (given.image, given.user, .never)
        configuration.command = ["cp"]
        var mounts: [Mount] = spec.mounts
        for index in mounts.indices
        where mounts[index].files.map({ FileStatus(paths.unpackedProjectDirectory($0.digest)) != nil })
            == true
        {
            mounts[index].files?.path = ""
        }
        // Pass the same image and mounts as for a normal start. Otherwise the launcher would reject the changes that it has saved
        // from the instance's file system.
        var ordered: WorkloadSpec = spec
        ordered.pinImagesToRecordedDigests()
        let variables: [String] = [
            mounts.environmentEntry, "\(MeshPaths.instanceNumberName)=\(slot.number)",
            "\(FileTransfer.variableName)=\(transfer.variableValue)",
        ].compactMap { $0 }
        for variable in ordered.environment + variables { putenv(strdup(variable)) }
        try UnmanagedInstanceLauncher(paths).execLauncher(
            configuration, as: "files", in: spec.directory, options: ["--keep-changes"])
    }
}
