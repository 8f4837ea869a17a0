// The digests of a spec's images, as they were when its file was applied.

extension WorkloadSpec {
    private static let appliedName = "MESH_IMAGE_APPLIED"

    /// The digests of the spec's images when it was applied. A different digest counts as a change. The digests are stored in an
    /// environment variable, which older runners pass on and which programs in images don't see.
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
            environment = environmentWithoutDigests
            if !newValue.isEmpty { environment.append("\(WorkloadSpec.appliedName)=\(newValue.text)") }
        }
    }

    /// The number of times that `--force-recreate` has discarded the changes to the image's files.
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

    /// The environment without the variables that hold the images' digests.
    package var environmentWithoutDigests: [String] {
        environment.filter {
            !$0.hasPrefix(WorkloadSpec.appliedName + "=") && !$0.hasPrefix(MeshPaths.orderedImageName + "=")
        }
    }

    /// Pins the images' digests, so that each host runs exactly these images rather than others with the same names. If an image
    /// has no entry in `imageOrigins`, a host that can't get that image may still use another.
    package mutating func pinImagesToRecordedDigests() {
        let images = images
        if !images.isEmpty {
            environment = environmentWithoutDigests + ["\(MeshPaths.orderedImageName)=\(images.text)"]
        }
    }

    /// The names of the config's images; empty for specs that have only the config's text, without its compiled form.
    package var imageNames: [ContainerImageName] {
        (decodedConfiguration?.images ?? []).compactMap { try? ContainerImageName(parsing: $0.name) }
    }
}

extension WorkloadConfiguration {
    /// Whether the launch's working directory matters. For programs in images, it matters only for relative bind mounts.
    package var dependsOnWorkingDirectory: Bool {
        images.isEmpty || programs.contains { !$0.hasImage }
            || images.flatMap(\.volumes).contains { volume in
                if case .path(let path) = volume.source { !path.hasPrefix("/") } else { false }
            }
    }
}
