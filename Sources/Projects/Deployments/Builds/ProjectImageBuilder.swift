// Builds a compose project's images with buildah, configured to interpret a Dockerfile as Docker does.
//
// Theory of operation
//
//   buildah retains each image and its intermediate layers under a tag that mesh chooses. An unchanged context therefore
//   normally yields the same image, and restarts nothing. Images are built and exported in Docker's format, the only one with
//   health checks. A base image is built first if the project builds it. Any other base image normally comes from mesh's
//   store if it is there, unless a pull was requested.

import Applications
import Glibc
import HostSupport
import Images
import Primitives
import Workloads

struct ProjectImageBuilder {
    var received: ReceivedProjectContext?
    var refreshBase: (ContainerImageName) throws(CommandError) -> Void = { _ in }
    private var open: [ContainerImageName: ComposeWorkload] = [:]
    private let names: Set<ContainerImageName>
    private let store: ImageStore
    private let isFresh: Bool
    private let pulls: Bool

    /// - Parameters:
    ///   - isFresh: whether to rebuild images that already exist.
    ///   - pulls: whether to leave it to buildah to get the base images, instead of taking them from mesh's store. This doesn't
    ///     affect base images that the project builds.
    init(_ services: [ComposeWorkload], paths: MeshPaths, isFresh: Bool, pulls: Bool) {
        for service in services.reversed() where service.build != nil {
            if let name = try? ContainerImageName(parsing: service.configuration.image.name) {
                open[name] = service
            }
        }
        names = Set(open.keys)
        store = ImageStore(paths: paths)
        self.isFresh = isFresh
        self.pulls = pulls
    }

    func buildsImage(_ name: ContainerImageName) -> Bool { names.contains(name) }

    /// Builds the image `name` if it is needed. Each image is built at most once.
    mutating func buildIfNeeded(_ name: ContainerImageName) throws(CommandError) {
        guard let service = open.removeValue(forKey: name),
            let order = service.build.map({ received?.withReceivedContext($0) ?? $0 }),
            isFresh || service.pulling == .builds || store.image(name) == nil
        else { return }
        let location = "\(service.file):\(order.line): \(service.service)"
        let path = try ProjectImageBuilder.findDockerfile(for: order, locationForErrors: location)
        var bytes = order.inline.map { Array($0.utf8) }
        if let path { bytes = try FileContent.read(path, atMost: Limits.composeFileBytesMaximum) }
        let dockerfile = bytes.map { Dockerfile($0, arguments: order.arguments) }
        let bases = try resolveOrBuildBaseImages(of: order, dockerfile: dockerfile, targetImage: name)
        let buildah = try Buildah(
            in: store.paths, local: Set(bases.values.map(\.name).filter(\.hasLocalRegistry).map(\.registry)))
        defer { buildah.removeBuildDirectory() }
        var options = try buildahOptions(of: order, bases, buildah)
        if let dockerfile {
            options += ["--file", try buildah.writeFile("Dockerfile", dockerfile.text)]
            if let path, FileStatus(path + ".dockerignore") != nil {
                options += ["--ignorefile", path + ".dockerignore"]
            }
        } else if let file = order.dockerfile {
            options += ["--file", file]
        }
        UserNotices.send("mesh: building \(name.shortName)\n")
        let built = try buildah.build(order.context, options, as: name)
        guard built.hasSucceeded else {
            let said =
                String(decoding: built.output, as: UTF8.self).lines.suffix(10)
                + built.errorOutput.lines.suffix(20).dropLast()
            UserNotices.send(said.filter { !$0.isEmpty }.map { Table.sanitized(String($0)) + "\n" }.joined())
            throw CommandError(
                "cannot build \(location): "
                    + ImageToolErrorTranslator.lastErrorMessage(inToolOutput: built.errorOutput),
                fix: dockerfile?.hereDocumentLine.map {
                    "line \($0) of its Dockerfile has a here-document (<<), "
                        + "which requires buildah 1.33 or later"
                } ?? "see buildah's output above, and \(path ?? "its Dockerfile")")
        }
        var image = try store.fetchAndStore(try buildah.exportImage(name), as: name)
        // Copy the base image's health check to the built image. buildah can't do this, because mesh stores health checks outside
        // the OCI configuration, where buildah doesn't see them.
        if image.healthCheck == nil, let base = dockerfile?.imageProvidingHealthCheck(forStage: order.target),
            let check = bases[base]?.image?.healthCheck
        {
            image.healthCheck = check
            try store.assignName(name, to: image)
        }
    }

    /// Returns the Dockerfile's path, or nil if the Dockerfile is inline or in a remote repository.
    private static func findDockerfile(for order: ComposeBuild, locationForErrors location: String)
        throws(CommandError)
        -> String?
    {
        guard order.isLocal else { return nil }
        guard FileStatus(order.context)?.isDirectory == true else {
            throw CommandError(
                "cannot build \(location): \(order.context) is not a directory",
                fix: "correct the build context")
        }
        guard order.inline == nil else { return nil }
        let paths =
            order.dockerfile.map { [$0] }
            ?? ["Dockerfile", "dockerfile", "Containerfile"].map { "\(order.context)/\($0)" }
        guard let path = paths.first(where: { FileStatus($0) != nil }) else {
            throw CommandError(
                "cannot build \(location): \(paths[0]) does not exist",
                fix: "set dockerfile: to a path relative to the build context")
        }
        return path
    }

    private typealias Bases = [String: (name: ContainerImageName, image: StoredImage?)]

    /// Returns the base images, keyed by their names in the Dockerfile. A base image that this project builds is built first. If
    /// a base image has no stored image in the result, buildah fetches it or takes it from its own store.
    private mutating func resolveOrBuildBaseImages(
        of order: ComposeBuild, dockerfile: Dockerfile?, targetImage own: ContainerImageName
    ) throws(CommandError) -> Bases {
        var texts = order.images
        for (written, name) in dockerfile?.images ?? [] where order.directories[name] == nil {
            (texts[written], texts[name]) = (order.images[name] ?? name, order.images[name] ?? name)
        }
        var bases: Bases = [:]
        for (word, text) in texts.sorted(by: { $0.key < $1.key }) {
            guard let name = try? ContainerImageName(parsing: text) else { continue }
            try buildIfNeeded(name)
            // If the base image has the same name as the image being built, don't take the base from mesh's image store. The
            // image would otherwise be built on top of itself.
            let isTaken = name != own && (buildsImage(name) || !pulls && !order.pulls)
            if isTaken, !buildsImage(name) { try refreshBase(name) }
            bases[word] = (name, isTaken ? store.image(name) : nil)
        }
        return bases
    }

    private func buildahOptions(of order: ComposeBuild, _ bases: Bases, _ buildah: Buildah)
        throws(CommandError)
        -> [String]
    {
        var options = order.options + (order.target.isEmpty ? [] : ["--target", order.target])
        if order.pulls { options.append("--pull-always") }
        for (name, value) in order.arguments.sorted(by: { $0.key < $1.key }) {
            options += ["--build-arg", "\(name)=\(value)"]
        }
        var contexts = order.directories
        for (word, base) in bases {
            if let image = base.image {
                contexts[word] = "container-image://" + (try buildah.importImage(image))
            } else if try !buildah.hasImage(base.name.shortName) {
                // Use the fully qualified name, because the host's aliases map some short names to registries other than Docker's.
                contexts[word] = "docker-image://" + base.name.reference
            } else if order.images[word] != nil {
                contexts[word] = "docker-image://" + base.name.shortName
            }
        }
        for (name, place) in contexts.sorted(by: { $0.key < $1.key }) {
            options += ["--build-context", "\(name)=\(place)"]
        }
        for (index, (name, secret)) in order.secrets.enumerated() {
            switch secret {
            case .copy(let path): options += ["--secret", "id=\(name),src=\(path)"]
            case .text(let text):
                options += ["--secret", "id=\(name),src=\(try buildah.writeFile("secret-\(index)", text))"]
            case .output(let command):
                let path = try buildah.writeFile("secret-\(index)", "")
                try FileContent.write(try SecretCommandExecutor.output(of: command), to: path)
                options += ["--secret", "id=\(name),src=\(path)"]
            }
        }
        return options
    }
}
