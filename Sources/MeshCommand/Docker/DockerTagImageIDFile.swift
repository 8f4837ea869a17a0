// Records which image a docker tag referred to when mesh last compared that tag with its own image.
//
// docker's timestamps aren't sufficient: docker records none for `docker load`, and adding a tag updates the time for all of the
// image's tags.

import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

struct DockerTagImageIDFile {
    private let paths: MeshPaths
    private let file: String

    init(of tag: String, _ paths: MeshPaths) {
        self.paths = paths
        file = "\(paths.composeDirectory)/.image-\(SHA256.hash(Array(tag.utf8)).prefix(16).hex)"
    }

    /// Decides whether docker's image should replace mesh's.
    ///
    /// - Parameter json: the output of `docker image inspect`.
    func importDecision(for json: JSON, comparedTo own: ImageComparisonInfo?)
        -> ImageComparisonInfo.ImageImportDecision
    {
        let words: [String] = (FileBytes.readText(file) ?? "").split(separator: " ").map(String.init)
        let isSame: Bool = words.first == json["Id"].text
        let isChanged: Bool = words.count == 2 && !isSame && Int(words[1]) == own?.named
        let verdict: ImageComparisonInfo.ImageImportDecision = ImageComparisonInfo(docker: json)
            .importDecision(
                comparedTo: own, isChanged: isChanged)
        return verdict == .take && own != nil && isSame && json["RepoTags"].list.count > 1 ? .warn : verdict
    }

    /// Saves the ID of the image that docker's tag now refers to. Write errors are ignored, because the next comparison with
    /// mesh's image uses docker's timestamps if no ID is saved.
    func saveDockerImageID(_ id: String, meshImage own: ImageComparisonInfo?) {
        let text: String = "\(id) \(own?.named ?? 0)"
        guard FileBytes.readText(file) != text else { return }
        try? PrivateDirectory.createWithParents(paths.composeDirectory, inStateDirectoryOf: paths)
        try? KeyFiles.writeAtomically(file, Array(text.utf8))
    }
}
