// The findings of `mesh check` about applied project files, such as files stored on only one host, or applied on an unreachable host.

import AgentLogic
import HostClient
import HostSupport
import Orders
import Placement
import Workloads

package enum ProjectFileChecks {
    package static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        guard let view = try? DomainHosts.connectIfDomainStateReceived(paths)?.fetchDomainVolumeView(),
            view.hosts.count > 1
        else {
            return []
        }
        let specs: [WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths).values.sorted {
            $0.workload < $1.workload
        }
        var found: [CheckFinding] = unreachableSourceHostFindings(specs: specs, view: view)
        for (project, _) in latestArchivesByNamespace(specs) {
            let holders: [String] = view.hosts.filter {
                $0.isAlive && $0.hostStatus.details.filesOf.contains(project)
            }.map(\.hostStatus.host)
            guard holders.count < 2 else { continue }
            found.append(
                .note(
                    "projects",
                    "the applied files of \(project) are on "
                        + (holders.first.map { "\($0) only" } ?? "no reachable host"),
                    fix:
                        "keep a checkout elsewhere, or add a manager, which also stores them: "
                        + "mesh invite --managers"
                ))
        }
        var seen: Set<String> = []
        for files in specs.flatMap(\.projectDirectories)
        where files.host == view.list.host && seen.insert(files.path).inserted {
            guard FileStatus(files.path) != nil,
                (try? FileArchive(directory: files.path)).map({ FileArchive.digest(of: $0.encoded()) })
                    != files.digest
            else { continue }
            found.append(
                .note(
                    "projects",
                    "\(files.path) has changed, and other hosts still have the last applied version",
                    fix: "run mesh apply to update them"))
        }
        return found
    }

    /// Returns the notes that `mesh ps` prints about projects that were applied on a host that is now unreachable.
    package static func unreachableCheckoutNotes(_ paths: MeshPaths) -> String {
        guard let view = try? DomainHosts.connectIfDomainStateReceived(paths)?.fetchDomainVolumeView(),
            !view.hosts.allSatisfy(\.isAlive) || !view.list.formerHosts.isEmpty
        else { return "" }
        return unreachableSourceHostFindings(
            specs: Array(DeploymentOrderDiskReader.specs(in: paths).values), view: view
        ).map {
            Table.sanitized("note: \($0.text); \($0.fix)") + "\n"
        }.joined()
    }

    private static func unreachableSourceHostFindings(specs: [WorkloadSpec], view: VolumePlacementView)
        -> [CheckFinding]
    {
        latestArchivesByNamespace(specs).compactMap { project, source in
            let hosts: [HostStatusAndLiveness] = view.hosts.filter(\.isAlive)
            guard !source.host.isEmpty, !hosts.contains(where: { $0.hostStatus.host == source.host }),
                hosts.contains(where: { $0.hostStatus.details.filesOf.contains(project) })
            else { return nil }
            return .note(
                "projects", "\(project) was applied on \(source.host), which is unreachable",
                fix: "recover its files on any manager: mesh config export \(project) \(project)")
        }
    }

    private static func latestArchivesByNamespace(_ specs: [WorkloadSpec]) -> [(
        key: String, value: AppliedConfigArchiveReference
    )] {
        AppliedConfigArchiveReference.latestArchivesByNamespace(in: specs).sorted { $0.key < $1.key }
    }
}
