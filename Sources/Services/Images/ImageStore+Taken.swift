// Tracks images that were imported from Docker for a service. The service stays pinned to the imported image, because another
// image with the same name might be unable to read the service's data. The next pull, build or import of that image name removes
// the pin.

import HostClient
import HostSupport
import Identity
import SystemIO
import Workloads

extension ImageStore {
    /// Returns the path of the file that has a line `NAMESPACE/NAME DIGEST` for each service with a pinned image.
    func pinnedDockerImportsPath(of name: ContainerImageName) -> String {
        paths.imageMetadataFile(name) + ".taken"
    }

    /// Returns the digests of the images that were imported from Docker under `name`, keyed by the service that is pinned to each
    /// image.
    func dockerImportDigests(of name: ContainerImageName) -> [String: String] {
        let rows: [[Substring]] = (FileBytes.readText(pinnedDockerImportsPath(of: name)) ?? "").split(
            separator: "\n"
        )
        .map {
            $0.split(separator: " ")
        }
        return Dictionary(rows.filter { $0.count == 2 }.map { (String($0[0]), String($0[1])) }) { $1 }
    }

    package func pinnedDockerImport(of name: ContainerImageName, for workload: WorkloadName) -> StoredImage? {
        dockerImportDigests(of: name)[workload.description].flatMap { image(name, digest: $0) }
    }

    package func recordDockerImport(
        _ image: StoredImage, as name: ContainerImageName, for workload: WorkloadName
    )
        throws(CommandError)
    {
        let digests: [String: String] = dockerImportDigests(of: name).merging([
            workload.description: image.digest
        ]) {
            $1
        }
        let lines: [String] = digests.map { "\($0) \($1)\n" }.sorted()
        try KeyFiles.writeAtomically(pinnedDockerImportsPath(of: name), Array(lines.joined().utf8))
    }
}
