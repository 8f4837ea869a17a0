// Runs buildah for one build, in a private directory, and configured to resolve short image names as Docker does.

import Glibc
import HostSupport
import Identity
import Images
import Primitives
import SystemIO
import Workloads

struct Buildah {
    private let paths: MeshPaths
    private let directory: String

    /// - Parameter local: the registries on this host, which may use plain HTTP.
    init(in paths: MeshPaths, local: Set<String>) throws(CommandError) {
        guard Buildah.isInstalled("buildah") else {
            throw CommandError(
                "build: needs buildah, which isn't installed",
                fix: "as root: apt install buildah; or build the image elsewhere and set image:")
        }
        (self.paths, directory) = (
            paths, "\(paths.state)/builds/\(getpid())-\(MonotonicTime.millisecondsExcludingSuspend())"
        )
        // Remove the directories of interrupted builds, which may contain a secret and a whole image.
        for name in FileBytes.entryNames(inDirectory: paths.state + "/builds") {
            guard let process = pid_t(name.prefix(while: \.isNumber)), kill(process, 0) < 0, errno == ESRCH
            else { continue }
            _ = try? removeTree("\(paths.state)/builds/\(name)")
        }
        try PrivateDirectory.createWithParents(directory + "/empty", inStateDirectoryOf: paths)
        _ = try writeFile("registries.conf", Buildah.registriesConfig(local))
    }

    /// Returns the text of `registries.conf`: the host's own settings, plus Docker's defaults for anything that they don't set.
    private static func registriesConfig(_ local: Set<String>) -> String {
        let home = getenv("HOME").map { String(cString: $0) } ?? ""
        let named = getenv("CONTAINERS_REGISTRIES_CONF").map { [String(cString: $0)] } ?? []
        let files = named + ["\(home)/.config/containers/registries.conf", "/etc/containers/registries.conf"]
        let bytes = files.lazy.compactMap {
            try? FileContent.read($0, atMost: Limits.imageDocumentBytesMaximum)
        }.first
        var text = String(decoding: bytes ?? [], as: UTF8.self)
        let lines = text.lines.map { $0.drop(while: \.isWhitespace) }.filter { !$0.hasPrefix("#") }
        // Leave a file in the version 1 format unchanged, because it can't be mixed with version 2 settings.
        guard !lines.contains(where: { $0.hasPrefix("[registries.") }) else { return text }
        if !lines.contains(where: { $0.hasPrefix("unqualified-search-registries") }) {
            text = "unqualified-search-registries = [\"docker.io\"]\n" + text
        }
        for registry in local.sorted() where !lines.contains(where: { $0.utf8.contains(registry.utf8) }) {
            text += "\n[[registry]]\nlocation = \"\(registry)\"\ninsecure = true\n"
        }
        return text
    }

    /// Returns whether buildah's own store has an image of that name, such as an image that podman built.
    func hasImage(_ name: String) throws(CommandError) -> Bool {
        Buildah.lastOutputWord(try run(["images", "--quiet", "--", name])) != nil
    }

    func removeBuildDirectory() { _ = try? removeTree(directory) }

    /// Writes `text` to a file in the build's directory, and returns the file's path.
    func writeFile(_ name: String, _ text: String) throws(CommandError) -> String {
        try FileContent.write(Array(text.utf8), to: "\(directory)/\(name)")
        return "\(directory)/\(name)"
    }

    /// Copies an image from mesh's image store into buildah's store.
    ///
    /// - Returns: the image's id in buildah's store.
    func importImage(_ image: StoredImage) throws(CommandError) -> String {
        // Import through a symbolic link, because buildah names the image after its path, which must not contain capitals or colons.
        let link = "mesh-base-\(image.hash.prefix(12))"
        symlink("\(paths.imageLayoutsDirectory)/\(image.hash)", "\(directory)/empty/\(link)")
        let pulled = try run(["pull", "--quiet", "oci:\(link)"])
        guard pulled.hasSucceeded, let id = Buildah.lastOutputWord(pulled) else {
            throw CommandError(
                "buildah cannot import \(image.title): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: pulled.errorOutput))",
                fix: "check that buildah info works for this user and that the disk has free space")
        }
        return id
    }

    func build(_ context: String, _ options: [String], as name: ContainerImageName) throws(CommandError)
        -> ExternalToolResult
    {
        let former = try imageID(of: name)
        var words =
            [
                "build", "--layers", "--force-rm", "--format", "docker", "--tag",
                tagUniqueToStateDirectory(for: name),
            ]
            + options
        // Use chroot isolation if no container runtime is installed, because `RUN` instructions would otherwise need one.
        if !["crun", "runc"].contains(where: Buildah.isInstalled) { words += ["--isolation", "chroot"] }
        let built = try run(words + ["--", context], isShown: isatty(STDERR_FILENO) == 1)
        if built.hasSucceeded, let former, try imageID(of: name) != former { _ = try run(["rmi", former]) }
        return built
    }

    func exportImage(_ name: ContainerImageName) throws(CommandError) -> ImageSource {
        let pushed = try run([
            "push", "--format", "v2s2", tagUniqueToStateDirectory(for: name), "dir:\(directory)/image",
        ])
        guard pushed.hasSucceeded else {
            throw CommandError(
                "cannot import the built image \(name.shortName): "
                    + "\(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: pushed.errorOutput))",
                fix: "check free disk space")
        }
        return ImageSource(reference: "dir:\(directory)/image", title: name.shortName)
    }

    /// Returns an image tag that is unique to this mesh state directory, because mesh setups with different state directories may
    /// share one buildah store.
    private func tagUniqueToStateDirectory(for name: ContainerImageName) -> String {
        "localhost/mesh-build:" + SHA256.hash(Array("\(paths.state) \(name.fullName)".utf8)).prefix(8).hex
    }

    private func imageID(of name: ContainerImageName) throws(CommandError) -> String? {
        Buildah.lastOutputWord(try run(["images", "--quiet", tagUniqueToStateDirectory(for: name)]))
    }

    private static func lastOutputWord(_ run: ExternalToolResult) -> String? {
        String(decoding: run.output, as: UTF8.self).split(whereSeparator: \.isWhitespace).last.map(
            String.init)
    }

    /// Runs buildah in an empty directory, because buildah looks for a Dockerfile in its working directory first.
    private func run(_ words: [String], isShown: Bool = false) throws(CommandError) -> ExternalToolResult {
        try ExternalToolResult.run(
            ImageSource.toolPrefix + [
                "env", "--chdir", directory + "/empty", "buildah", "--registries-conf",
                directory + "/registries.conf",
            ]
                + words,
            isShown: isShown)
    }

    private static func isInstalled(_ program: String) -> Bool {
        let path = getenv("PATH").map { String(cString: $0) } ?? ""
        return ProgramSearch.findExecutable(program, directory: "/", searchPath: path) != nil
    }
}
