// Detects images that were built, pulled or tagged in the local docker engine after mesh stored its own image of that name.
//
// `mesh compose` normally imports docker's newer image, because docker compose would run that one. mesh's top-level commands keep
// using mesh's image, and print a warning.

import Applications
import Deployments
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Primitives
import SystemIO
import Workloads

/// An image's content and timestamps, used to compare docker's image with mesh's. Times are in seconds since 1970.
struct ImageComparisonInfo {
    /// The image's layers, and those image settings that are visible to a program.
    var content: [JSON]
    var created: Int
    /// The time at which the image was tagged. Nil for an image that docker pulled, because docker records no tag time for such
    /// an image.
    var named: Int?

    enum ImageImportDecision { case keep, warn, take }

    /// Decides whether to keep mesh's image, warn, or import this image from docker.
    ///
    /// - Parameters:
    ///   - own: mesh's image, or nil if mesh has none with that name.
    ///   - isChanged: whether docker's tag is known to have changed to another image since mesh stored its own.
    func importDecision(comparedTo own: ImageComparisonInfo?, isChanged: Bool = false) -> ImageImportDecision
    {
        guard let own else { return named == nil ? .keep : .take }
        guard content != own.content else { return .keep }
        // Don't import docker's image if docker already had it when mesh stored its own image. The user may have chosen mesh's
        // image deliberately.
        return isChanged || max(created, named ?? 0) > own.named ?? 0
            ? .take : created > own.created ? .warn : .keep
    }

    init(content: [JSON], created: Int, named: Int?) {
        (self.content, self.created, self.named) = (content, created, named)
    }

    private init(layers: JSON, settings: JSON, created: JSON, named: Int?) {
        let lists: [JSON] = [layers] + ["Env", "Entrypoint", "Cmd"].map { settings[$0] }
        self.init(
            content: lists.map { .list($0.list) }
                + ["User", "WorkingDir"].map { .text(settings[$0].text ?? "") },
            created: created.text.flatMap(LogTime.seconds) ?? 0, named: named)
    }

    /// - Parameter json: the output of `docker image inspect`.
    init(docker json: JSON) {
        let tagged: Int? = json["Metadata"]["LastTagTime"].text.flatMap(LogTime.seconds).flatMap {
            $0 > 0 ? $0 : nil
        }
        self.init(
            layers: json["RootFS"]["Layers"], settings: json["Config"], created: json["Created"],
            named: tagged ?? (json["RepoDigests"].list.isEmpty ? 0 : nil))
    }

    init(_ image: StoredImage, _ paths: MeshPaths) {
        let json: JSON =
            (try? ImageMetadata(in: "\(paths.imageLayoutsDirectory)/\(image.hash)"))?.configuration ?? .null
        self.init(
            layers: json["rootfs"]["diff_ids"], settings: json["config"], created: json["created"],
            named: Int(clamping: image.arrived / 1_000))
    }
}

struct DockerImageSync {
    private let request: ParsedProjectCommand
    private let project: ComposeProject?
    private var store: ImageStore { ImageStore(paths: request.paths) }

    init(_ request: ParsedProjectCommand, _ files: ApplyInputFiles) {
        self.request = request
        project = files.compose?.plan.project
    }

    private static func dockerClientForImageSync(_ request: ParsedProjectCommand) -> DockerClient? {
        request.shouldPull || request.has(.fromDocker) ? nil : DockerConflictCheck(request).client
    }

    /// Imports docker's newer images, and then pulls or builds the images that the workloads need.
    func prepareImages(
        for workloads: [WorkloadToApply], allWorkloads all: [WorkloadToApply],
        received: ReceivedProjectContext?
    )
        throws
    {
        try importNewerImages(for: workloads)
        var needs = ComposeImageAndFilePreparer(
            paths: request.paths, isFresh: request.shouldPull, rebuilds: request.shouldBuild,
            received: received)
        needs.refreshBase = importBaseImage
        try needs.pullAndBuildImages(workloads, projectWorkloads: all)
    }

    private func importNewerImages(for workloads: [WorkloadToApply]) throws {
        guard let project, let docker = DockerImageSync.dockerClientForImageSync(request) else { return }
        var seen: Set<ContainerImageName> = []
        for workload in workloads {
            for service in workload.compose?.services ?? [] where service.pulling != .always {
                guard let name = try? ContainerImageName(parsing: service.configuration.image.name),
                    name.digest == nil, seen.insert(name).inserted
                else { continue }
                let tag: String = project.builtImageNames(of: service.service).first ?? name.shortName
                guard let json = try docker.inspectImage(tag) else {
                    return UserNotices.send(
                        "warning: docker is not responding, so mesh cannot check it for newer images\n")
                }
                guard let id = json["Id"].text else { continue }
                let sighting = DockerTagImageIDFile(of: tag, request.paths)
                let own: ImageComparisonInfo? = infoOfMeshImage(named: name, for: workload.spec.workload)
                // Ignore docker's image if mesh is about to build the service, because docker may have built it from an older checkout.
                let isBuilt: Bool =
                    service.build != nil && (own == nil || request.shouldBuild || service.pulling == .builds)
                let verdict: ImageComparisonInfo.ImageImportDecision =
                    isBuilt ? .keep : sighting.importDecision(for: json, comparedTo: own)
                if verdict == .take, request.has(.compose), !workload.spec.placement.update.isSet {
                    try importImage(id, called: tag, as: name, from: docker)
                } else if verdict != .keep {
                    warnAboutNewerDockerImage(tag: tag, meshName: name, unusedBy: service.service)
                    continue
                }
                sighting.saveDockerImageID(
                    id, meshImage: infoOfMeshImage(named: name, for: workload.spec.workload))
            }
        }
    }

    /// Imports a Dockerfile's base image from docker, if docker has a newer one. Outside `mesh compose`, only prints a warning.
    func importBaseImage(_ name: ContainerImageName) throws(CommandError) {
        guard name.digest == nil, let docker = DockerImageSync.dockerClientForImageSync(request),
            let json = try? docker.inspectImage(name.shortName), let id = json["Id"].text
        else { return }
        var own: ImageComparisonInfo? { store.image(name).map { ImageComparisonInfo($0, request.paths) } }
        let sighting = DockerTagImageIDFile(of: name.shortName, request.paths)
        let verdict: ImageComparisonInfo.ImageImportDecision = sighting.importDecision(
            for: json, comparedTo: own)
        if verdict == .take, request.has(.compose) {
            do { try importImage(id, called: name.shortName, as: name, from: docker) } catch {
                throw CommandError(error)
            }
        } else if verdict != .keep {
            return warnAboutNewerDockerImage(tag: name.shortName, meshName: name, unusedBy: "the build")
        }
        sighting.saveDockerImageID(id, meshImage: own)
    }

    private func importImage(
        _ id: String, called tag: String, as name: ContainerImageName, from docker: DockerClient
    )
        throws
    {
        UserNotices.send("mesh: importing \(tag) from docker, which has a newer image\n")
        _ = try docker.copyImageFromDocker(id, as: name, into: store, replacingName: true)
    }

    private func warnAboutNewerDockerImage(
        tag: String, meshName name: ContainerImageName, unusedBy user: String
    ) {
        UserNotices.send(
            "warning: docker has a newer image \(tag), which \(user) doesn't use; to use it: "
                + "docker save -o FILE \(tag), then mesh image import FILE \(name.shortName)\n")
    }

    private func infoOfMeshImage(named name: ContainerImageName, for workload: WorkloadName)
        -> ImageComparisonInfo?
    {
        if let image = store.pinnedDockerImport(of: name, for: workload) ?? store.image(name) {
            return ImageComparisonInfo(image, request.paths)
        }
        // This host doesn't have the image. If the workload's deployment order lists the image, another host in the domain has it.
        guard
            let order = DeploymentOrderDiskReader.readDeploymentOrder(
                forKey: PlacementOrder.storeKey(of: workload), scope: .domain, in: request.paths),
            order.spec?.images[name] != nil
        else { return nil }
        return ImageComparisonInfo(
            content: [], created: 0, named: Int(clamping: order.issuedAt.milliseconds / 1_000))
    }

    /// Prints a note for each image that was built or tagged in the local docker engine, because with `MESH_HOST` it isn't sent
    /// to the remote machine.
    static func warnAboutUnsentDockerImages(_ workloads: [WorkloadToApply], _ request: ParsedProjectCommand) {
        guard let docker = dockerClientForImageSync(request) else { return }
        let services: [ComposeWorkload] = workloads.compactMap(\.compose).flatMap(\.services)
        for name in Set(
            services.filter { $0.build == nil && $0.pulling != .always }.map(\.configuration.image.name)
        ).sorted()
        where !name.isEmpty {
            guard let json = try? docker.inspectImage(name) else { return }
            guard json != .null, ImageComparisonInfo(docker: json).named != nil else { continue }
            UserNotices.send(
                "note: docker on this machine has its own image \(name), which isn't sent; push it, and use --pull always\n"
            )
        }
    }
}
