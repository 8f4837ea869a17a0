// The workload by which a host gives its images to the others: `mesh/images-HOST`.

import ConfigFiles
import Glibc
import HostSupport
import Identity
import Workloads

package enum ImageHost {
    package static let prefix = "images-"

    /// As the domain knows this host; nil where it hasn't joined one.
    package static func ownName(_ paths: MeshPaths) -> String? {
        guard let issuer = ((try? TrustFiles(paths)) ?? nil)?.issuer, case .host(let host)? = issuer.subject
        else {
            return nil
        }
        return host
    }

    /// Keeps it from now on; a host that can't does without.
    package static func begin(_ runner: RunnerClient) {
        let paths = runner.paths
        guard let host = ownName(paths), let name = try? WorkloadName(namespace: "mesh", name: prefix + host),
            FileStatus(paths.managedDirectory(name)) == nil, let program = ProgramSearch.own("mesh")
        else { return }
        let blobs = paths.imageBlobsDirectory + "/sha256"
        guard (try? paths.makeImageDirectories()) != nil, mkdir(blobs, 0o700) == 0 || errno == EEXIST else {
            return
        }
        var configuration = WorkloadConfiguration(workload: name)
        configuration.command = [program, ImageHost.subcommand, blobs]
        configuration.serves = [ServicePort(ImageHost.port, .tcp)]
        configuration.accepts = [
            .init(from: IdentityPattern(namespace: .exactly("mesh"), name: .exactly("image-pull")), ports: [])
        ]
        var spec = WorkloadSpec(
            workload: name, configuration: Array(YAMLText.file(configuration).utf8), source: "mesh",
            directory: "/")
        spec.keepsLog = true
        _ = try? runner.ask(.keep(spec.encoded(), restarts: false))
    }

    /// Those that this host has kept, under whichever name it had.
    package static func kept(_ runner: RunnerClient) throws(CommandError) -> [WorkloadName] {
        try runner.list().map(\.workload).filter { $0.namespace == "mesh" && $0.name.hasPrefix(prefix) }
    }

    /// How its workload starts it; a hidden subcommand.
    package static let subcommand = "image-server"

    package static let port: UInt16 = 5_000
}

extension MeshPaths {
    package func makeImageDirectories() throws(CommandError) {
        for directory in [
            imageBlobsDirectory, imageLayoutsDirectory, imageTreesDirectory, imageNamesDirectory,
            comingImagesDirectory,
            pinnedImagesDirectory,
        ] { try PrivateDirectory.make(directory, in: self) }
    }
}
