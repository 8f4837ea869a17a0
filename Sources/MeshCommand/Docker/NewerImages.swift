// Notices the images that were built, pulled or tagged in this machine's docker engine after mesh got its own.
//
// docker compose would run such an image, so `mesh compose` imports it. The plain verbs keep their image, and say so.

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

/// An image's content and times, in seconds since 1970.
struct ImageFacts {
    /// The layers and the settings that a program sees.
    var content: [JSON]
    var created: Int
    /// The time at which the image got its name. docker doesn't record it for a pull.
    var named: Int?

    enum Verdict { case keep, warn, take }

    /// - Parameters:
    ///   - own: mesh's image; nil if mesh has none of that name.
    ///   - isChanged: whether docker is known to have had another image of that name since mesh got its own.
    func verdict(against own: ImageFacts?, isChanged: Bool = false) -> Verdict {
        guard let own else { return named == nil ? .keep : .take }
        guard content != own.content else { return .keep }
        // An image that docker had before mesh got its own may be one that the user has decided against.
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

    /// - Parameter json: from `docker image inspect`.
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
            (try? ImageDocument(in: "\(paths.imageLayoutsDirectory)/\(image.hash)"))?.configuration ?? .null
        self.init(
            layers: json["rootfs"]["diff_ids"], settings: json["config"], created: json["created"],
            named: Int(clamping: image.arrived / 1_000))
    }
}

struct NewerImages {
    private let request: ProjectRequest
    private let project: ComposeProject?
    private var store: ImageStore { ImageStore(paths: request.paths) }

    init(_ request: ProjectRequest, _ files: AppliedFiles) {
        self.request = request
        project = files.compose?.plan.project
    }

    private static func engine(_ request: ProjectRequest) -> DockerClient? {
        request.pulls || request.has(.fromDocker) ? nil : LocalEngine(request).client
    }

    func take(for workloads: [AppliedWorkload]) throws {
        guard let project, let docker = NewerImages.engine(request) else { return }
        var seen: Set<ImageName> = []
        for workload in workloads {
            for service in workload.compose?.services ?? []
            where ![.always, .builds].contains(service.pulling) {
                guard let name = try? ImageName(parsing: service.configuration.image.name),
                    name.digest == nil,
                    service.build == nil || !request.builds, seen.insert(name).inserted
                else { continue }
                let tag: String = project.builtImageNames(of: service.service).first ?? name.familiar
                guard let json = try docker.image(tag) else {
                    return Notices.send(
                        "warning: docker is not responding, so mesh cannot check it for newer images\n")
                }
                guard let id = json["Id"].text else { continue }
                let own: ImageFacts? = ownImage(name, of: workload.spec.workload)
                // An image that docker has built from an older checkout is no reason to skip the first build.
                let verdict: ImageFacts.Verdict =
                    own == nil && service.build != nil
                    ? .keep
                    : ImageFacts(docker: json).verdict(
                        against: own, isChanged: isChanged(tag, to: id, beside: own))
                if verdict == .take, request.has(.compose), !workload.spec.placement.update.isSet {
                    Notices.send("mesh: importing \(tag) from docker, which has a newer image\n")
                    _ = try docker.saveImage(id, as: name, in: store, replaces: true)
                } else if verdict != .keep {
                    Notices.send(
                        "warning: docker has a newer image \(tag), which \(service.service) doesn't use; to use it: "
                            + "docker save -o FILE \(tag), then mesh image import FILE \(name.familiar)\n")
                    continue
                }
                note(tag, is: id, beside: ownImage(name, of: workload.spec.workload))
            }
        }
    }

    /// docker records no time for `docker load`, so mesh remembers the id that it has last seen beside its own image.
    private func sightingFile(_ tag: String) -> String {
        "\(request.paths.composeDirectory)/.image-\(SHA256.hash(Array(tag.utf8)).prefix(16).hex)"
    }

    private func isChanged(_ tag: String, to id: String, beside own: ImageFacts?) -> Bool {
        let words: [String] = (FileBytes.text(sightingFile(tag)) ?? "").split(separator: " ").map(String.init)
        return words.count == 2 && words[0] != id && Int(words[1]) == own?.named
    }

    private func note(_ tag: String, is id: String, beside own: ImageFacts?) {
        guard let named = own?.named, case let text = "\(id) \(named)",
            FileBytes.text(sightingFile(tag)) != text
        else { return }
        try? PrivateDirectory.make(request.paths.composeDirectory, in: request.paths)
        try? KeyFiles.replace(sightingFile(tag), Array(text.utf8))
    }

    private func ownImage(_ name: ImageName, of workload: WorkloadName) -> ImageFacts? {
        if let image = store.takenImage(name, for: workload) ?? store.image(name) {
            return ImageFacts(image, request.paths)
        }
        // Another host of the domain has the image.
        guard let order = StoredOrders.order(PlacementOrder.key(of: workload), .domain, in: request.paths),
            order.spec?.images[name] != nil
        else { return nil }
        return ImageFacts(content: [], created: 0, named: Int(clamping: order.issuedAt.milliseconds / 1_000))
    }

    /// With `MESH_HOST`, an image that was built in this machine's engine doesn't reach the other machine.
    static func noteUnsent(_ workloads: [AppliedWorkload], _ request: ProjectRequest) {
        guard let docker = engine(request) else { return }
        let services: [ComposeWorkload] = workloads.compactMap(\.compose).flatMap(\.services)
        for name in Set(
            services.filter { $0.build == nil && $0.pulling != .always }.map(\.configuration.image.name)
        ).sorted()
        where !name.isEmpty {
            guard let json = try? docker.image(name) else { return }
            guard json != .null, ImageFacts(docker: json).named != nil else { continue }
            Notices.send(
                "note: docker on this machine has its own image \(name), which isn't sent; push it, and use --pull always\n"
            )
        }
    }
}
