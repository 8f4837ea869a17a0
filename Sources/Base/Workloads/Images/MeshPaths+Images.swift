// The directory layout of images and volumes.
//
//   STATE/images/blobs        downloaded blobs, by hash; shared by all images
//               /layouts/H    an OCI layout for each image, by its manifest's hash
//               /trees/H      the unpacked files, shared by all users of the image; H.one if single-owner; see `ImageTreeDeduplicator`
//               /names/N      a StoredImage, by the hash of its name
//               /pinned/N     a StoredImage that orders pin by digest, while its name refers to another image;
//                             or this host's image of the same version, if that has another digest (`MultiPlatformImageInfo`)
//               /access       the logins and the proxy for `update:`; see `RegistryCredentialStore`
//               /updates      the last outcome of `update:` for each workload
//               /coming       incomplete transfers
//               /changes      workloads' changes to their images' files; see `ImageWritableLayer` and `OrphanedLayerCleanup`
//   STATE/volumes/NAMESPACE/NAME      a volume; for a bind mount on its original host, a link to the user's directory
//                /.snapshots          see `SnapshotStore`
//                /.records            a `VolumeRecord` for each volume and copy
//                /.keys               see `BackupKey`
//                /.backups            see `HostedRepository`
//   STATE/lineage/NAMESPACE/NAME      a `VolumeIdentityRecord` for each volume
//   STATE/origins/NAMESPACE/NAME      the `BindMountListing` of a bind mount's directory, from when its data moved away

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
    package var incomingImagesDirectory: String { imagesDirectory + "/coming" }
    package var imageChangesDirectory: String { imagesDirectory + "/changes" }

    package func imageMetadataFile(_ name: ContainerImageName) -> String {
        "\(imageNamesDirectory)/\(SHA256.hash(Array(name.fullName.utf8)).hex)"
    }

    package func imageMetadataFile(_ name: ContainerImageName, pinned digest: String) -> String {
        "\(pinnedImagesDirectory)/\(SHA256.hash(Array("\(name.fullName) \(digest)".utf8)).hex)"
    }

    /// Returns the file that records why the last check for a newer image failed. It exists only after a failure.
    package func imageUpdateFailureFile(_ workload: WorkloadName) -> String {
        "\(imageUpdatesDirectory)/\(workload.namespace).\(workload.name).failure"
    }

    package func unpackedImageDirectory(_ image: StoredImage) -> String {
        "\(imageTreesDirectory)/\(image.treeName)"
    }

    /// Returns the directory of a managed workload's changes to its image's files, with one subdirectory per instance: `0`, `1`, …
    package func managedWritableLayersDirectory(of workload: WorkloadName) -> String {
        "\(imageChangesDirectory)/kept/\(workload.namespace)/\(workload.name)"
    }

    /// When an instance has left this host, the directory with its changes to the image's files is marked with this name prefix.
    package static let leftChangesPrefix = "left."

    /// The hidden `mesh` subcommand that cleans up after instances that have left this host. If an instance's image declares
    /// volumes, the subcommand keeps those volumes under another name.
    package static let orphanedChangesSubcommand = "sweep-left-changes"

    /// The hidden `mesh` subcommand that runs before a shutdown, and marks workloads that seem to have written data outside their
    /// volumes.
    package static let ownFilesSubcommand: String = "mark-own-files"

    /// Returns the path of a file that marks the workload as having data outside its volumes. If the file exists, the workload's
    /// first instance waits a limited time for this host to reboot instead of moving to another host.
    package func dataOutsideVolumesMarkerFile(of workload: WorkloadName) -> String {
        managedWritableLayersDirectory(of: workload) + "/0/has-data"
    }

    /// Returns the directory of a volume that the image declares, inside an instance's directory of changes.
    package static func imageDeclaredVolumeDirectory(
        forMountPoint target: String, inChangesDirectory changes: String
    ) -> String {
        "\(changes)/volumes/\(SHA256.hash(Array(target.utf8)).prefix(8).hex)"
    }

    /// The environment variable with a launch's instance number. A runner sets it for every instance that it starts.
    package static let instanceNumberName = "MESH_INSTANCE_NUMBER"

    /// The environment variable with the host's name. The variable is set if a domain's workload has an image and runs one
    /// instance on each host, because those instances all have the same instance number.
    package static let instanceHostName = "MESH_INSTANCE_HOST"

    /// The environment variable with the digests of the images that the launcher must run. Set if the deployment pins its images.
    package static let orderedImageName = "MESH_IMAGE_ORDERED"

    /// The environment variable that makes the launcher run exactly the image whose digest the deployment specifies. Deployments
    /// by earlier releases also allow a different image with the same name.
    package static let exactImageName = "MESH_IMAGE_EXACT"

    /// When the value of this environment variable changes, the instance's files are reset to those of its image.
    package static let filesGenerationName: String = "MESH_FILES_GENERATION"

    /// The environment variable that tells the launcher to run an image's program as PID 1. The host's runner process sets it.
    package static let processOneName = "MESH_PROCESS_ONE"

    package var volumesDirectory: String { state + "/volumes" }
    /// The directory for snapshots. It is on the volumes' disk, and its name can't collide with a namespace's.
    package var snapshotsDirectory: String { volumesDirectory + "/.snapshots" }
    package var volumeRecordsDirectory: String { volumesDirectory + "/.records" }
    package var backupKeysDirectory: String { volumesDirectory + "/.keys" }
    package var backupsDirectory: String { volumesDirectory + "/.backups" }

    /// The directory of the volumes' lineage (history) records. It is outside the volumes' directory, which may be on a missing disk.
    package var lineageDirectory: String { state + "/lineage" }
    package var originsDirectory: String { state + "/origins" }
    /// The file with a random number that distinguishes this machine from other machines that have had the same host name.
    package var machineIDFile: String { state + "/machine" }

    /// Returns the path of a marker file that is locked while the launcher's programs are paused for a long time, so that a
    /// volume snapshot can be taken.
    package func pauseMarkerFile(ofLauncher launch: Int32) -> String { "\(runtime)/paused.\(launch)" }

    /// Returns the path of a marker file for a volume that mesh generates (see `GeneratedVolumeNaming`). An earlier release may
    /// have embedded files in the deployment. The marker exists while the volume's directory holds a frozen copy of such files.
    ///
    /// - Parameter volume: the volume, as `NAMESPACE/NAME`.
    package func frozenGeneratedVolumeMarkerFile(of volume: String) -> String {
        "\(volumeRecordsDirectory)/frozen.\(volume.split(separator: "/").joined(separator: "."))"
    }

    package func volumeDirectory(_ name: String, of namespace: String) -> String {
        "\(volumesDirectory)/\(namespace)/\(name)"
    }
}
