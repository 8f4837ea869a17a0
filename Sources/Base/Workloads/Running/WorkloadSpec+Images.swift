// The digests of a spec's images, as they were when its file was applied.

extension WorkloadSpec {
    private static let appliedName = "MESH_IMAGE_APPLIED"

    /// The digests of the spec's images when it was applied; a different digest is a change. Older runners pass them on as a
    /// variable, which programs of images don't see.
    package var images: ImageDigests {
        get {
            for name in [WorkloadSpec.appliedName, MeshPaths.orderedImageName] {
                if let found = environment.first(where: { $0.hasPrefix(name + "=") }) {
                    return ImageDigests(parsing: String(found.dropFirst(name.count + 1)))
                }
            }
            return ImageDigests()
        }
        set {
            environment = ownEnvironment
            if !newValue.isEmpty { environment.append("\(WorkloadSpec.appliedName)=\(newValue.text)") }
        }
    }

    /// Counts the times that `--force-recreate` has discarded the changes to the image's files.
    package var filesGeneration: UInt64 {
        get {
            let prefix: String = MeshPaths.filesGenerationName + "="
            return environment.first { $0.hasPrefix(prefix) }.flatMap { UInt64($0.dropFirst(prefix.count)) }
                ?? 0
        }
        set {
            environment.removeAll { $0.hasPrefix(MeshPaths.filesGenerationName + "=") }
            if newValue > 0 { environment.insert("\(MeshPaths.filesGenerationName)=\(newValue)", at: 0) }
        }
    }

    /// The environment without the images' digests.
    package var ownEnvironment: [String] {
        environment.filter {
            !$0.hasPrefix(WorkloadSpec.appliedName + "=") && !$0.hasPrefix(MeshPaths.orderedImageName + "=")
        }
    }

    /// Pins the digests: each host then runs these images, and no other ones of their names.
    package mutating func orderImages() {
        let images = images
        if !images.isEmpty { environment = ownEnvironment + ["\(MeshPaths.orderedImageName)=\(images.text)"] }
    }

    /// The names of the config's images; empty in specs that have the text alone.
    package var imageNames: [ImageName] {
        (typed?.images ?? []).compactMap { try? ImageName(parsing: $0.name) }
    }
}

extension WorkloadConfiguration {
    /// Whether the directory in which the launch begins has a meaning. For programs of images only relative binds give it one.
    package var dependsOnDirectory: Bool {
        images.isEmpty || programs.contains { !$0.hasImage }
            || images.flatMap(\.volumes).contains { volume in
                if case .path(let path) = volume.source { !path.hasPrefix("/") } else { false }
            }
    }
}
