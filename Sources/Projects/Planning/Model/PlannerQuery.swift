// The planner's queries for facts that are too expensive to gather in advance. Answering a query has no side effects.

import AgentLogic
import Identity
import Orders
import Primitives
import SidecarProtocol
import Workloads

package enum PlannerQuery: Hashable {
    /// Whether a path is missing, an empty directory, or has content; answered by `path`.
    case path(String)
    /// The other hosts that have each of these paths; answered by `pathOwners`.
    case pathOwners([String])
    /// The markers that identify a path or its parent directories as a volume; answered by `PlannerQueryResult.marks`.
    case marks(String)
    /// The user's edits in a bind mount's directory that haven't been delivered to the mount's volume yet; answered by
    /// `PlannerQueryResult.edits`.
    case edits(BindMountWithDataElsewhere)
    /// A regular file that can be embedded in a deployment order, unless a symbolic link points outside `confinement`; answered
    /// by `files`.
    case file(String, confinement: String?)
    /// The files of a volume on this host, as `NAMESPACE/NAME`; answered by `files`.
    case storedVolume(String)
    /// The files that the project is about to write into a volume; answered by `files`.
    case generatedVolume(String)
    /// Whether this host has a volume; answered by `flag`.
    case hasVolume(String)
    /// The directory of the user's in which this host last kept the given bind mount volume; answered by `PlannerQueryResult.text`.
    case bindDirectory(String)
    /// The archive of a directory; answered by `archive`, with nil if the directory is missing.
    case archive(of: String)
    /// A path with its symbolic links resolved; answered by `text`.
    case realPath(String)
    /// The backup key with this id, if this host has stored it for the volume; answered by `text`.
    case backupKey(id: String, volume: String)
    /// The backup key that this host stored most recently for one of these volumes; answered by `text`.
    case lastBackupKey([String])
    /// The workload's previous deployment order; answered by `order`.
    case formerOrder(WorkloadName, DeploymentOrderScope)
    /// The result of compiling a config's text; answered by `PlannerQueryResult.configuration`. Needed for specs from the first releases,
    /// which stored only the text.
    case configuration(text: [UInt8], source: String)
    /// Whether the image store has the image with this digest; answered by `flag`.
    case hasImage(ContainerImageName, digest: String)
    /// Whether a program that has just started keeps running; answered by `flag` within seconds.
    case lasts(WorkloadName, DeploymentOrderScope)
    /// Whether this host is in contact with enough other hosts to know the domain's workloads; answered by `flag`.
    case knowsDomain
    /// Advice on how to get a new manager host, if none is left; answered by `text`.
    case managerAdvice
    /// The one-off runs of a namespace; answered by `runs`.
    case runs(namespace: String)
    /// The volumes in the workload's volume group on which no program may start; answered by `PlannerQueryResult.holds`.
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
    /// Whether some host hasn't answered.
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
    /// The maximum total size of the files embedded in one deployment order.
    package static let carriedBytesMaximum: Int = 1 << 20
}
