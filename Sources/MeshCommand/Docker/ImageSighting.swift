// Remembers the image that one of docker's names had when mesh last compared that name with its own image.
//
// docker's times aren't enough: docker records no time for `docker load`, and a new tag renews the time of all the image's names.

import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

struct ImageSighting {
    private let paths: MeshPaths
    private let file: String

    init(of tag: String, _ paths: MeshPaths) {
        self.paths = paths
        file = "\(paths.composeDirectory)/.image-\(SHA256.hash(Array(tag.utf8)).prefix(16).hex)"
    }

    /// - Parameter json: from `docker image inspect`.
    func verdict(on json: JSON, against own: ImageFacts?) -> ImageFacts.Verdict {
        let words: [String] = (FileBytes.text(file) ?? "").split(separator: " ").map(String.init)
        let isSame: Bool = words.first == json["Id"].text
        let isChanged: Bool = words.count == 2 && !isSame && Int(words[1]) == own?.named
        let verdict: ImageFacts.Verdict = ImageFacts(docker: json).verdict(against: own, isChanged: isChanged)
        return verdict == .take && own != nil && isSame && json["RepoTags"].list.count > 1 ? .warn : verdict
    }

    /// Without this record docker's times decide, so a failure to write it is ignored.
    func note(_ id: String, beside own: ImageFacts?) {
        let text: String = "\(id) \(own?.named ?? 0)"
        guard FileBytes.text(file) != text else { return }
        try? PrivateDirectory.make(paths.composeDirectory, in: paths)
        try? KeyFiles.replace(file, Array(text.utf8))
    }
}
