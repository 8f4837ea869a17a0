// Queries with which the deployment planner asks for facts that are too expensive to gather in advance. Answering a query must
// not change any deployment or volume.

import AgentLogic
import Identity
import Orders
import Primitives
import SidecarProtocol
import Workloads

package enum PlannerQuery: Hashable {
    /// Whether a path is missing, an empty directory, or has content; answered by `path`.
    case path(String)
    /// Asks which other hosts have each of these paths. The result is `PlannerQueryResult.pathOwners`.
    case pathOwners([String])
    /// Asks for the markers that show that this path, or a parent directory, has been used as a volume. The result is
    /// `PlannerQueryResult.marks`.
    case marks(String)
    /// Asks which edits the user has made in a bind mount's directory that haven't reached the volume with the mount's data yet.
    /// The result is `PlannerQueryResult.edits`.
    case edits(BindMountWithDataElsewhere)
    /// Reads a regular file so that it can be sent inside a deployment. The file isn't read if a symbolic link leads outside the
    /// directory `confinement`. The result is `PlannerQueryResult.files`.
    case file(String, confinement: String?)
    /// Reads the files of the volume `NAMESPACE/NAME` on this host. The result is `PlannerQueryResult.files`.
    case storedVolume(String)
    /// Asks for the files that the project is about to write into the named volume. The result is `PlannerQueryResult.files`.
    case generatedVolume(String)
    /// Asks whether this host has the named volume. The result is `PlannerQueryResult.flag`.
    case hasVolume(String)
    /// Asks in which of the user's directories this host last kept the data of the named bind mount volume. The result is
    /// `PlannerQueryResult.text`.
    case bindDirectory(String)
    /// The archive of a directory; answered by `archive`, with nil if the directory is missing.
    case archive(of: String)
    /// Resolves the symbolic links in a path. The result is `PlannerQueryResult.text`.
    case realPath(String)
    /// Asks for the backup encryption key with this id, if this host has stored it for the volume. The result is
    /// `PlannerQueryResult.text`.
    case backupKey(id: String, volume: String)
    /// Asks for the backup encryption key that this host stored most recently for any of these volumes. The result is
    /// `PlannerQueryResult.text`.
    case lastBackupKey([String])
    /// Asks for the workload's previous deployment. The result is `PlannerQueryResult.order`.
    case formerOrder(WorkloadName, DeploymentOrderScope)
    /// Compiles a config's text. Needed for workloads deployed by the first releases, which stored only the text. The result is
    /// `PlannerQueryResult.configuration`.
    case configuration(text: [UInt8], source: String)
    /// Asks whether this host's image store has the image with this digest. The result is `PlannerQueryResult.flag`.
    case hasImage(ContainerImageName, digest: String)
    /// Waits up to a few seconds to see whether a program that has just started keeps running. The result is `PlannerQueryResult.flag`.
    case lasts(WorkloadName, DeploymentOrderScope)
    /// Asks whether this host is in contact with enough other hosts to know which workloads are deployed. The result is
    /// `PlannerQueryResult.flag`.
    case knowsDomain
    /// Asks for advice on how to make another host a manager when no manager is reachable. The result is `PlannerQueryResult.text`.
    case managerAdvice
    /// Asks for the one-off runs of a project's services, on all hosts. The result is `PlannerQueryResult.runs`.
    case runs(namespace: String)
    /// Asks which volumes are blocked, so that no program may start on them. Covers the workload's volumes and those that move
    /// together with them. The result is `PlannerQueryResult.holds`.
    case holds(WorkloadName, DeploymentOrderScope)
    case addressBook
    case policy
}

package enum PathContentState: Hashable {
    case missing(isCreatable: Bool)
    case emptyDirectory
    /// The path is a file, a non-empty directory, or a directory that can't be listed.
    case filled
}

package struct HostsByPath {
    /// The hosts that have each path.
    package var hosts: [String: [String]] = [:]
    /// Whether some host hasn't said which of the paths it has.
    package var hasUnknown: Bool = false

    package init() {}
}

package struct DirectoryArchiveSummary {
    package let digest: String
    package let isEmpty: Bool

    package init(digest: String, isEmpty: Bool) {
        self.digest = digest
        self.isEmpty = isEmpty
    }
}

package indirect enum PlannerQueryResult {
    case archive(DirectoryArchiveSummary?)
    case flag(Bool)
    case text(String?)
    case path(PathContentState)
    case marks([PastVolumeUseEvidence])
    case edits(BindMountWithDataElsewhere.LocalEdits)
    case pathOwners(HostsByPath)
    /// The requested files, or empty if they are missing, unreadable or too large.
    case files([EmbeddedFile])
    case order(PlacementOrder?)
    case configuration(WorkloadConfiguration?)
    case runs(OneOffRunList)
    case holds([VolumeBlockDetails])
    case addressBook(VirtualAddressDirectory?)
    case policy(CompiledPolicy?)
}

extension Limits {
    /// The maximum total size of the files that are sent inside one workload's deployment.
    package static let carriedBytesMaximum: Int = 1 << 20
}
