// The roles of a project's mounts in plain words, for `mesh plan` and `mesh apply`.

import HostSupport
import Identity
import Workloads

extension MountRoleAssignment {
    /// Returns a table of all mounts and their roles.
    ///
    /// - Parameter data: the data settings of each workload.
    package func mountRolesTable(dataSettings data: [WorkloadName: VolumeDataSettings]) -> String {
        guard !all.isEmpty else { return "" }
        var table = Table(["WORKLOAD", "MOUNT", "FROM", "ROLE"])
        for (workload, mount) in all {
            table.addRow([
                workload.description, mount.target, sourceDescription(of: mount),
                describeMountRole(of: mount, dataSettings: data[workload] ?? VolumeDataSettings()),
            ])
        }
        return table.text
    }

    package func mountRolesJSON(dataSettings data: [WorkloadName: VolumeDataSettings]) -> JSON {
        .list(
            all.map { workload, mount in
                let volume: String = if case .named(let name) = mount.source { name } else { mount.volume }
                return .object([
                    "workload": .text(workload.description), "target": .text(mount.target),
                    "source": .text(sourceDescription(of: mount)),
                    "role": .text(mount.role.rawValue),
                    "volume": volume.isEmpty ? .null : .text("\(workload.namespace)/\(volume)"),
                    "says": .text(
                        describeMountRole(of: mount, dataSettings: data[workload] ?? VolumeDataSettings())),
                ])
            })
    }

    /// Returns warnings for mounts that are implicitly excluded from copies and backups, and for mounts that a heuristic has
    /// classified as shared.
    package func mountRoleWarnings(dataSettings data: [WorkloadName: VolumeDataSettings]) -> [String] {
        all.compactMap { workload, mount in
            guard let path = mount.path, reasons[path] != nil,
                mount.role == .shared || data[workload]?.isProtected == true
            else { return nil }
            return
                "warning: \(workload): \(path) is \(describeMountRole(of: mount, dataSettings: data[workload] ?? VolumeDataSettings()))"
        }
    }

    private func sourceDescription(of mount: Mount) -> String {
        if case .named(let name) = mount.source { name } else { mount.path ?? "the image" }
    }

    private func describeMountRole(of mount: Mount, dataSettings data: VolumeDataSettings) -> String {
        let reason: String = mount.path.flatMap { reasons[$0] }.map { ", since \($0)" } ?? ""
        switch mount.role {
        case .data:
            let protections: [String] =
                (data.isCopied
                    ? ["\(max(2, data.copies)) copies\(data.sync.isEnabled ? " in sync" : "")"] : [])
                + (data.backup == nil ? [] : ["backups"])
            let name: String = mount.isNamed ? "" : ", as the volume \(mount.volume)"
            let isFile: Bool =
                !mount.isReadOnly && mount.path.flatMap { FileStatus($0) }?.isDirectory == false
            let wayOut: String =
                isFile
                ? "; add :ro to send it to other hosts"
                : mount.source == .image ? "; add scratch: if it is a cache" : ""
            return
                "data: on one host\(name), with \(protections.isEmpty ? "no copy" : protections.joined(separator: " and "))\(wayOut)"
        case .local: return "local\(reason): it never leaves its host, and has no copy or backup"
        case .pinned:
            return
                "data that stays on its host, without a copy or backup, until all hosts are upgraded and it is applied again"
        case .shared: return "shared\(reason): the service runs where the path exists, and nothing is copied"
        case .scratch: return "scratch: it may start empty on any host"
        case .instance: return "each instance has its own, without a copy"
        case .host: return "each host's own\(reason): the service runs where the path exists"
        case .project: return "project files: sent to other hosts at each apply"
        case .carried: return "a read-only file: sent with the service, up to 1 MiB"
        }
    }
}
