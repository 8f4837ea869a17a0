// The workload through which a host serves its images to other hosts: `mesh/images-HOST`.

import Applications
import ConfigFiles
import Glibc
import HostSupport
import Identity
import Orders
import Workloads

package enum ImageServerWorkload {
    package static let prefix = "images-"

    /// Returns the host name in this host's issuer certificate, or nil if there is no such certificate.
    package static func localHostName(_ paths: MeshPaths) -> String? {
        guard let issuer = ((try? StoredTrustState(paths)) ?? nil)?.issuer,
            case .host(let host)? = issuer.subject
        else {
            return nil
        }
        return host
    }

    /// Starts the image server as a managed workload, unless that workload exists. Errors are ignored.
    package static func startServer(_ runner: RunnerClient) {
        let paths = runner.paths
        guard let host = localHostName(paths),
            let name = try? WorkloadName(namespace: "mesh", name: prefix + host),
            FileStatus(paths.managedWorkloadDirectory(name)) == nil,
            let program = ProgramSearch.findMeshProgram("mesh")
        else { return }
        let blobs = paths.imageBlobsDirectory + "/sha256"
        guard (try? paths.makeImageDirectories()) != nil, mkdir(blobs, 0o700) == 0 || errno == EEXIST else {
            return
        }
        var configuration = WorkloadConfiguration(workload: name)
        configuration.command = [program, ImageServerWorkload.subcommand, blobs]
        configuration.serves = [ServicePort(ImageServerWorkload.port, .tcp)]
        configuration.accepts = [
            .init(from: IdentityPattern(namespace: .exactly("mesh"), name: .exactly("image-pull")), ports: [])
        ]
        var spec = WorkloadSpec(
            workload: name, configuration: Array(ConfigYAMLWriter.configFileText(configuration).utf8),
            source: "mesh",
            directory: "/")
        spec.keepsLog = true
        _ = try? runner.sendRequest(.keep(spec.encoded(), restarts: false))
    }

    /// Returns the image server workloads that this host runs, including those named after a former name of this host.
    package static func managedImageServerNames(_ runner: RunnerClient) throws(CommandError) -> [WorkloadName]
    {
        try runner.listInstances().map(\.workload).filter {
            $0.namespace == "mesh" && $0.name.hasPrefix(prefix)
        }
    }

    /// The hidden subcommand by which the workload starts the server.
    package static let subcommand = "image-server"

    package static let port: UInt16 = 5_000
}

extension MeshPaths {
    package func makeImageDirectories() throws(CommandError) {
        for directory in [
            imageBlobsDirectory, imageLayoutsDirectory, imageTreesDirectory, imageNamesDirectory,
            incomingImagesDirectory,
            pinnedImagesDirectory,
        ] { try PrivateDirectory.createWithParents(directory, inStateDirectoryOf: self) }
    }
}
