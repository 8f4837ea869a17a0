// Where images and volumes lie.
//
//   STATE/images/blobs        what registries sent, by its hash; shared by all images
//               /layouts/H    an OCI layout for each image, by its manifest's hash
//               /trees/H      its files, once for all that run it; H.one where they have one owner; see `TreeLinks`
//               /names/N      a StoredImage, by the hash of its name
//               /pinned/N     the same for an image that orders name by its digest, while its name leads to another one
//               /updates      the last outcome of `update:` for each workload
//               /coming       what is only just being brought here
//               /changes      what workloads have changed, see `ImageChanges` and `LeftChanges`
//   STATE/volumes/NAMESPACE/NAME
//                /.snapshots          see `SnapshotStore`
//                /.records            a `VolumeRecord` for each volume and copy
//                /.keys               see `BackupKey`
//                /.backups            see `HeldRepository`

import Identity
import Primitives

extension MeshPaths {
    package var imagesFolder: String { state + "/images" }
    package var imageBlobsFolder: String { imagesFolder + "/blobs" }
    package var imageLayoutsFolder: String { imagesFolder + "/layouts" }
    package var imageTreesFolder: String { imagesFolder + "/trees" }
    package var imageNamesFolder: String { imagesFolder + "/names" }
    package var pinnedImagesFolder: String { imagesFolder + "/pinned" }
    package var imageUpdatesFolder: String { imagesFolder + "/updates" }
    package var comingImagesFolder: String { imagesFolder + "/coming" }
    package var imageChangesFolder: String { imagesFolder + "/changes" }

    package func imageFile(_ name: ImageName) -> String {
        "\(imageNamesFolder)/\(SHA256.hash(Array(name.full.utf8)).hex)"
    }

    package func imageFile(_ name: ImageName, pinned digest: String) -> String {
        "\(pinnedImagesFolder)/\(SHA256.hash(Array("\(name.full) \(digest)".utf8)).hex)"
    }

    /// Why the last look for a newer image has failed; missing where it hasn't.
    package func updateFailureFile(_ workload: WorkloadName) -> String {
        "\(imageUpdatesFolder)/\(workload.namespace).\(workload.name).failure"
    }

    package func imageTree(_ image: StoredImage) -> String { "\(imageTreesFolder)/\(image.treeName)" }

    /// What a kept workload has changed in its image's files, a folder for each instance: `0`, `1`, …
    package func keptChangesFolder(_ workload: WorkloadName) -> String {
        "\(imageChangesFolder)/kept/\(workload.namespace)/\(workload.name)"
    }

    /// Begins the name of changes whose instance has left this host.
    package static let leftChangesPrefix = "left."

    /// The hidden command of `mesh` that sets the volumes among such changes aside.
    package static let leftChangesVerb = "sweep-left-changes"

    /// A volume that the image declares, in an instance's folder of changes.
    package static func imageVolume(at target: String, in changes: String) -> String {
        "\(changes)/volumes/\(SHA256.hash(Array(target.utf8)).prefix(8).hex)"
    }

    /// Which of them a launch begins with, where a runner keeps several instances.
    package static let instanceNumberName = "MESH_INSTANCE_NUMBER"

    /// The host's name, where each host runs one instance and numbers don't tell them apart.
    package static let instanceHostName = "MESH_INSTANCE_HOST"

    /// The digests of the images that a launch is to run, where its order pins them.
    package static let orderedImageName = "MESH_IMAGE_ORDERED"

    package var volumesFolder: String { state + "/volumes" }
    /// On the volumes' own disk, under a name that no namespace has.
    package var snapshotsFolder: String { volumesFolder + "/.snapshots" }
    package var volumeRecordsFolder: String { volumesFolder + "/.records" }
    package var backupKeysFolder: String { volumesFolder + "/.keys" }
    package var backupsFolder: String { volumesFolder + "/.backups" }

    /// While this file exists, the directory of that volume holds frozen files, and no data (`GeneratedVolume`).
    ///
    /// - Parameter volume: as `NAMESPACE/NAME`.
    package func frozenMark(of volume: String) -> String {
        "\(volumeRecordsFolder)/frozen.\(volume.split(separator: "/").joined(separator: "."))"
    }

    package func volumeFolder(_ name: String, of namespace: String) -> String {
        "\(volumesFolder)/\(namespace)/\(name)"
    }
}
