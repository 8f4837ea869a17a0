// Loads an image from mesh's store into docker, as the archive that `docker save` would write. The layers are read in place.

import Glibc
import HostSupport
import Images
import Primitives
import SystemIO
import Workloads

package struct ImageExportToDocker {
    package let name: ContainerImageName
    /// The digest that the project runs, or nil to use whichever image currently has the name.
    package let digest: String?
    /// The tags under which docker compose looks for the image.
    package var tags: [String]

    package init(name: ContainerImageName, digest: String?, tags: [String]) {
        (self.name, self.digest, self.tags) = (name, digest, tags)
    }

    /// Returns the image from mesh's store, and fetches it from another host if this host lacks it. If `digest` isn't available
    /// from the domain, returns the image that currently has the name `name`. Returns nil if there is no such image, or if the
    /// fetch fails.
    package func storedImage(in paths: MeshPaths) -> StoredImage? {
        let store = ImageStore(paths: paths)
        guard let digest else { return store.image(name) }
        if let image = store.image(name, digest: digest) { return image }
        var source = ImageSource(of: name)
        source.domain = PeerImageFetcher(digest, paths)
        guard source.domain != nil else { return store.image(name) }
        return try? store.fetchAndStore(source, as: name, assignsName: store.image(name) == nil)
    }

    /// Loads the image into docker with `docker load`.
    ///
    /// - Parameter scratch: an empty directory for two small temporary files, which are deleted afterwards.
    package func loadIntoDocker(
        _ image: StoredImage, using docker: DockerClient, scratch: String, _ paths: MeshPaths
    )
        throws(CommandError)
    {
        var layout = "\(paths.imageLayoutsDirectory)/\(image.hash)"
        let converted = "\(paths.incomingImagesDirectory)/\(getpid()).gzip"
        defer {
            for path in [converted] + FileBytes.entryNames(inDirectory: scratch).map({ "\(scratch)/\($0)" }) {
                _ = try? removeTree(path)
            }
        }
        // Convert zstd layers to gzip, because Docker supports zstd only from version 23.
        if try ImageMetadata(in: layout).hasZstdLayers {
            try ImageSource(reference: "oci:\(layout):image", title: image.title).copyImage(
                intoOCILayout: converted,
                options: ["--dest-compress-format", "gzip", "--dest-compress-level", "1"])
            layout = converted
        }
        let document = try ImageMetadata(in: layout)
        // Skip the first two blobs, which are the manifest and the configuration.
        let layers = ImageMetadata.blobDigests(in: layout).dropFirst(2).map {
            String($0.dropFirst("sha256:".count))
        }
        let manifest = JSON.object([
            "Config": .text("config.json"), "RepoTags": .list(tags.map(JSON.text)),
            "Layers": .list(layers.map(JSON.text)),
        ])
        try FileContent.write(Array("[\(manifest)]".utf8), to: scratch + "/manifest.json")
        try FileContent.write(
            Array("\(ImageExportToDocker.addingDockerFields(document.configuration, image))".utf8),
            to: scratch + "/config.json")
        try docker.pipeInput(
            ["load", "--quiet"],
            from: .files(
                [
                    "--directory", scratch, "manifest.json", "config.json", "--directory",
                    layout + "/blobs/sha256",
                ]
                    + Set(layers).sorted()))
    }

    /// Returns the image configuration plus the fields specific to docker's format: the health check, and the list of volumes
    /// that Compose 1 reads.
    private static func addingDockerFields(_ configuration: JSON, _ image: StoredImage) -> JSON {
        var config = configuration["config"]
        if let check = image.healthCheck, case .command(let words) = check.test {
            func nanosecondsJSON(_ duration: MonotonicTime.Duration) -> JSON {
                .number(Int(clamping: duration.nanoseconds))
            }
            config = config.addingMembers([
                "Healthcheck": .object([
                    "Test": .list((["CMD"] + words).map(JSON.text)),
                    "Interval": nanosecondsJSON(check.interval),
                    "Timeout": nanosecondsJSON(check.timeout),
                    "StartPeriod": nanosecondsJSON(check.startPeriod),
                    "Retries": .number(Int(check.retries)),
                ])
            ])
        }
        return configuration.addingMembers([
            "config": config, "container_config": .object(["Volumes": config["Volumes"]]),
        ])
    }
}
