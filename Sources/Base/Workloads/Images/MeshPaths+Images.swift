// Where images and volumes lie.
//
//   STATE/images/blobs        what registries sent, by its hash; shared by all images
//               /layouts/H    an OCI layout for each image, by its manifest's hash
//               /trees/H      its files, once for all that run it; H.one where they have one owner; see `TreeLinks`
//               /names/N      a StoredImage, by the hash of its name
//               /pinned/N     the same for an image that orders name by its digest, while its name leads to another one;
//                             or this host's image of the same version, if that has another digest (`ImageOrigin`)
//               /access       the logins and the proxy for `update:`; see `RegistryAccess`
//               /updates      the last outcome of `update:` for each workload
//               /coming       what is only just being brought here
//               /changes      what workloads have changed, see `ImageChanges` and `OrphanedChanges`
//   STATE/volumes/NAMESPACE/NAME      a volume; for a bind on its origin, a link to the user's directory
//                /.snapshots          see `SnapshotStore`
//                /.records            a `VolumeRecord` for each volume and copy
//                /.keys               see `BackupKey`
//                /.backups            see `HeldRepository`
//   STATE/lineage/NAMESPACE/NAME      a `LineageRecord` for each volume
//   STATE/origins/NAMESPACE/NAME      the `FileListing` of a bind's directory, from when its data left

import Identity
import Primitives

extension MeshPaths {
    package var imagesDirectory: String { state + "/images" }
    package var imageBlobsDirectory: String { imagesDirectory + "/blobs" }
    package var imageLayoutsDirectory: String { imagesDirectory + "/layouts" }
    package var imageTreesDirectory: String { imagesDirectory + "/trees" }
    package var imageNamesDirectory: String { imagesDirectory + "/names" }
    package var pinnedImagesDirectory: String { imagesDirectory + "/pinned" }
    package var imageUpdatesDirectory: String { imagesDirectory + "/updates" }
    package var registryAccessFile: String { imagesDirectory + "/access" }
    package var registryAccessLockFile: String { registryAccessFile + ".lock" }
    package var comingImagesDirectory: String { imagesDirectory + "/coming" }
    package var imageChangesDirectory: String { imagesDirectory + "/changes" }

    package func imageFile(_ name: ImageName) -> String {
        "\(imageNamesDirectory)/\(SHA256.hash(Array(name.full.utf8)).hex)"
    }

    package func imageFile(_ name: ImageName, pinned digest: String) -> String {
        "\(pinnedImagesDirectory)/\(SHA256.hash(Array("\(name.full) \(digest)".utf8)).hex)"
    }

    /// Why the last look for a newer image has failed; missing where it hasn't.
    package func updateFailureFile(_ workload: WorkloadName) -> String {
        "\(imageUpdatesDirectory)/\(workload.namespace).\(workload.name).failure"
    }

    package func imageTree(_ image: StoredImage) -> String { "\(imageTreesDirectory)/\(image.treeName)" }

    /// A managed workload's changes to its image's files, a directory for each instance: `0`, `1`, …
    package func managedChangesDirectory(_ workload: WorkloadName) -> String {
        "\(imageChangesDirectory)/kept/\(workload.namespace)/\(workload.name)"
    }

    /// Begins the name of changes whose instance has left this host.
    package static let leftChangesPrefix = "left."

    /// The hidden command of `mesh` that sets the volumes among such changes aside.
    package static let orphanedChangesSubcommand = "sweep-left-changes"

    /// The hidden command of `mesh` that marks the workloads whose own files look like data, before a shutdown.
    package static let ownFilesSubcommand: String = "mark-own-files"

    /// While this file exists, the workload's first instance waits for this host's reboot instead of moving.
    package func ownFilesMark(of workload: WorkloadName) -> String {
        managedChangesDirectory(workload) + "/0/has-data"
    }

    /// A volume that the image declares, in an instance's directory of changes.
    package static func imageVolume(at target: String, in changes: String) -> String {
        "\(changes)/volumes/\(SHA256.hash(Array(target.utf8)).prefix(8).hex)"
    }

    /// The variable with a launch's instance number, where a runner manages several instances.
    package static let instanceNumberName = "MESH_INSTANCE_NUMBER"

    /// The host's name, where each host runs one instance and numbers don't tell them apart.
    package static let instanceHostName = "MESH_INSTANCE_HOST"

    /// The digests of the images that a launch is to run, where its order pins them.
    package static let orderedImageName = "MESH_IMAGE_ORDERED"

    /// The variable that forbids a launch any other image of the same name. Orders of earlier releases allow one.
    package static let exactImageName = "MESH_IMAGE_EXACT"

    /// The variable whose change gives an instance its image's files afresh.
    package static let filesGenerationName: String = "MESH_FILES_GENERATION"

    /// The variable by which a runner makes an image's program process 1.
    package static let processOneName = "MESH_PROCESS_ONE"

    package var volumesDirectory: String { state + "/volumes" }
    /// On the volumes' own disk, under a name that no namespace has.
    package var snapshotsDirectory: String { volumesDirectory + "/.snapshots" }
    package var volumeRecordsDirectory: String { volumesDirectory + "/.records" }
    package var backupKeysDirectory: String { volumesDirectory + "/.keys" }
    package var backupsDirectory: String { volumesDirectory + "/.backups" }

    /// Beside the volumes' directory, which may be a disk that is missing.
    package var lineageDirectory: String { state + "/lineage" }
    package var originsDirectory: String { state + "/origins" }
    /// A random number that tells this machine from others that have had its name.
    package var machineFile: String { state + "/machine" }

    /// While this file is locked, the programs of that launch are in a long pause for a snapshot.
    package func pauseMark(of launch: Int32) -> String { "\(runtime)/paused.\(launch)" }

    /// While this file exists, the directory of that volume holds frozen files, and no data (`GeneratedVolume`).
    ///
    /// - Parameter volume: as `NAMESPACE/NAME`.
    package func frozenMark(of volume: String) -> String {
        "\(volumeRecordsDirectory)/frozen.\(volume.split(separator: "/").joined(separator: "."))"
    }

    package func volumeDirectory(_ name: String, of namespace: String) -> String {
        "\(volumesDirectory)/\(namespace)/\(name)"
    }
}
