// Predicts a project's secret and config files as they will be stored on disk, before any is written.

import Applications
import Glibc
import HostSupport
import Identity
import Planning
import Primitives
import SystemIO
import Workloads

package struct GeneratedVolumeFiles {
    /// The compose secrets and configs, keyed by volume as `NAMESPACE/NAME`.
    private var managed: [String: ComposeWorkload.SecretOrConfigFile] = [:]
    private var ofManifests: [String: [String: [UInt8]]] = [:]
    /// A cache that maps a file's owner, as seen inside the image, to the corresponding user and group ids on the host.
    private var owners: [String: (user: UInt32, group: UInt32)] = [:]

    package init(_ workloads: [WorkloadToApply], manifests: LoadedManifests?) {
        for workload in workloads {
            for file in workload.compose?.files ?? [] {
                managed[workload.spec.qualifiedName(ofVolume: file.name)] = file
            }
        }
        for file in manifests?.plan.files ?? [] {
            ofManifests["\(file.namespace)/\(file.path.prefix { $0 != "/" })", default: [:]][file.path] =
                file.bytes
        }
    }

    /// Returns the files that a generated volume will contain. Returns none for a compose secret or config that is too large to
    /// embed in a deployment order, or that the current user won't be able to read.
    package mutating func predictedFiles(ofVolume volume: String) throws -> [EmbeddedFile] {
        guard let file = managed[volume] else {
            let sorted: [(key: String, value: [UInt8])] = (ofManifests[volume] ?? [:]).sorted {
                $0.key.split(separator: "/").lexicographicallyPrecedes($1.key.split(separator: "/"))
            }
            return sorted.map {
                EmbeddedFile(name: $0.key, mode: 0o444, user: geteuid(), group: getegid(), content: $0.value)
            }
        }
        let content: [UInt8] = try ComposeImageAndFilePreparer.content(of: file)
        let (user, group): (UInt32, UInt32) = try hostOwnerIDs(of: file)
        let permission: UInt32 = user == geteuid() ? 0o400 : group == getegid() ? 0o040 : 0o004
        guard content.count <= Limits.carriedBytesMaximum, geteuid() == 0 || file.mode & permission != 0
        else {
            return []
        }
        return [
            EmbeddedFile(name: file.name, mode: file.mode & 0o777, user: user, group: group, content: content)
        ]
    }

    /// Returns the user and group ids that the file's owner maps to on the host. The launcher decides how subordinate ids are
    /// mapped, so this method gives an empty temporary file that owner and reads the ids back.
    private mutating func hostOwnerIDs(of file: ComposeWorkload.SecretOrConfigFile) throws -> (
        user: UInt32, group: UInt32
    ) {
        guard let owner = file.owner, owner != "0:0" else { return (geteuid(), getegid()) }
        if let known = owners[owner] { return known }
        var template: [CChar] = Array("/tmp/mesh-owner.XXXXXX".utf8CString)
        guard let made = mkdtemp(&template) else { throw FileWriteErrors.unwritable("/tmp") }
        let directory = String(cString: made)
        defer { _ = try? removeTree(directory) }
        try FileContent.write([], to: directory + "/file")
        try ComposeImageAndFilePreparer.changeOwner(directory + "/file", toOwnerOf: file)
        var status = stat()
        guard stat(directory + "/file", &status) == 0 else { throw FileWriteErrors.unwritable(directory) }
        owners[owner] = (status.st_uid, status.st_gid)
        return (status.st_uid, status.st_gid)
    }
}
