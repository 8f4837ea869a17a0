// Facts that are too costly to gather in advance. Answering a question changes nothing.

import AgentLogic
import Identity
import Orders
import Primitives
import SidecarProtocol
import Workloads

package enum PlanQuestion: Hashable {
    /// Answered by `path`.
    case path(String)
    /// The other hosts that have each of these paths; answered by `pathOwners`.
    case pathOwners([String])
    /// The marks of a path and of the directories above it; answered by `marks`.
    case marks(String)
    /// Answered by `edits`.
    case edits(MovedBind)
    /// A regular file that may travel in an order, and that no link leads out of the confinement; answered by `files`.
    case file(String, confinement: String?)
    /// The files of a volume on this host, as `NAMESPACE/NAME`; answered by `files`.
    case storedVolume(String)
    /// The files that the project is about to write into a volume; answered by `files`.
    case generatedVolume(String)
    /// Whether this host has a volume; answered by `flag`.
    case hasVolume(String)
    /// The user's directory that this host has last used for a bind's volume; answered by `text`.
    case bindDirectory(String)
    /// Answered by `archive`, which is nil if the directory is missing.
    case archive(of: String)
    /// A path with its links followed; answered by `text`.
    case realPath(String)
    /// The backup key with this id, if this host keeps it for the volume; answered by `text`.
    case backupKey(id: String, volume: String)
    /// The key that this host has kept last for one of these volumes; answered by `text`.
    case lastBackupKey([String])
    /// The order before the current one; answered by `order`.
    case formerOrder(WorkloadName, OrderScope)
    /// The config of a spec that has only its text, as the first releases stored it; answered by `configuration`.
    case configuration(text: [UInt8], source: String)
    /// Whether the image store has the image with this digest; answered by `flag`.
    case hasImage(ImageName, digest: String)
    /// Whether a program that has just started keeps running; answered by `flag` within seconds.
    case lasts(WorkloadName, OrderScope)
    /// Whether this host hears enough others to know the domain's workloads; answered by `flag`.
    case knowsDomain
    /// The way to a new manager, if none is left; answered by `text`.
    case managerAdvice
    /// The one-off runs of a namespace; answered by `runs`.
    case runs(namespace: String)
    /// The blocked volumes of a workload's group; answered by `holds`.
    case holds(WorkloadName, OrderScope)
    case addressBook
    case policy
}

package enum PathState: Hashable {
    case missing(isCreatable: Bool)
    case emptyDirectory
    /// A file, or a directory with files or without permission to list them.
    case filled
}

package struct PathOwners {
    /// The hosts that have each path.
    package var hosts: [String: [String]] = [:]
    /// Whether some host hasn't answered.
    package var hasUnknown: Bool = false

    package init() {}
}

package struct DirectoryArchive {
    package let digest: String
    package let isEmpty: Bool

    package init(digest: String, isEmpty: Bool) {
        self.digest = digest
        self.isEmpty = isEmpty
    }
}

package indirect enum PlanAnswer {
    case archive(DirectoryArchive?)
    case flag(Bool)
    case text(String?)
    case path(PathState)
    case marks([DirectoryMark])
    case edits(MovedBind.Edits)
    case pathOwners(PathOwners)
    /// Empty if the files are missing, unreadable or too large.
    case files([CarriedFile])
    case order(PlacementOrder?)
    case configuration(WorkloadConfiguration?)
    case runs(OneOffRuns)
    case holds([VolumeHold])
    case addressBook(AddressBook?)
    case policy(CompiledPolicy?)
}

extension Limits {
    /// The files that travel in one order.
    package static let carriedBytesMaximum: Int = 1 << 20
}
