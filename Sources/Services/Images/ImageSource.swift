// Where an image comes from, as skopeo copies it: a registry, or a file that some tool has saved.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct ImageSource {
    /// In skopeo's words: `docker://…`, `docker-archive:…`, `oci:…`.
    private(set) var reference: String
    /// The name to display.
    let title: String
    /// The registry's name, if the source is a registry.
    var registry: String?
    /// A registry on this host may use plain HTTP.
    var isLocal = false
    /// The login that is used in place of the user's own login files.
    var login: RegistryLogin?
    /// A registry that sends nothing for so many seconds is given up.
    package var timeout = 60
    /// Other hosts of the domain, in place of `reference`.
    package var domain: DomainImages?

    /// Whether an order asks for the image, and no person.
    var isOrdered = false

    /// - Parameter index: the version to fetch, whatever the tag leads to by now.
    package init(of name: ImageName, index: String? = nil) {
        reference =
            "docker://" + (index.map { "\(name.registry)/\(name.repository)@\($0)" } ?? name.reference)
        title = name.familiar
        registry = name.registry
        isLocal = name.isLocal
    }

    package init(reference: String, title: String) {
        self.reference = reference
        self.title = title
    }

    // MARK: Copying

    /// Asks the registry for the tag's version. All further requests name it by its digest, since the tag may move meanwhile.
    ///
    /// - Returns: nil unless the source is a registry, and has the image in a format with stable digests.
    mutating func resolve(_ name: ImageName) throws(CommandError) -> (index: String, platforms: [String])? {
        guard domain == nil, registry != nil else { return nil }
        let deadline: Int = MonotonicTime.awakeMilliseconds() + timeout * 1_000
        let run: ToolRun = try skopeo(["inspect", "--raw", "--retry-times", "2", reference]) {
            MonotonicTime.awakeMilliseconds() > deadline
        }
        guard run.hasSucceeded else { throw ImageToolErrors.failure(run.errorOutput, self) }
        guard let document = JSON(parsing: run.output), document["schemaVersion"].integer == 2 else {
            return nil
        }
        let index: String = "sha256:" + SHA256.hash(run.output).hex
        let images: [JSON] = document["manifests"].list.filter { $0["platform"]["os"].text == "linux" }
        let own: [String] = images.filter { $0["platform"]["architecture"].text == ImageProcessor.own }
            .compactMap { $0["digest"].text }
        // skopeo chooses between the variants of one architecture.
        reference =
            ImageSource(of: name, index: own.count == 1 && ImageName.isDigest(own[0]) ? own[0] : index)
            .reference
        let platforms = Set(
            images.compactMap { $0["platform"]["architecture"].text }.filter(WorkloadName.isLabel))
        return (index, Array(platforms.sorted().prefix(32)))
    }

    /// - Parameters:
    ///   - optionPrefix: begins the names of the subcommand's options for the source.
    ///   - hasStalled: asked each second; true gives the registry up.
    private func skopeo(
        _ words: [String], optionPrefix: String = "", isShown: Bool = false, hasStalled: @escaping () -> Bool
    ) throws(CommandError) -> ToolRun {
        let isHidden = ImageSource.hideLogins()
        defer { if isHidden { unsetenv("XDG_RUNTIME_DIR") } }
        // Only skopeo gets the file, and none of the programs that unpack the image.
        let loginFile: InheritedFile? = try login?.file(for: registry ?? "")
        defer { withExtendedLifetime(loginFile) {} }
        let access: [String] =
            (loginFile.map { ["--\(optionPrefix)authfile", $0.path] } ?? [])
            + (isLocal ? ["--\(optionPrefix)tls-verify=false"] : [])
        let subcommand: [String] = [words[0]] + access + words.dropFirst()
        var isGivenUp: Bool = false
        // skopeo goes by the processor that it was built for, and mesh by the kernel's answer.
        let run = try ToolRun.run(
            ImageSource.toolPrefix + ["skopeo", "--override-arch", ImageProcessor.own] + policy + subcommand,
            isShown: isShown
        ) {
            isGivenUp = registry != nil && hasStalled()
            return isGivenUp
        }
        guard !isGivenUp else {
            throw CommandError(
                "timed out after \(timeout) s waiting for \(registry ?? title) to send \(title)",
                fix: "try again to resume the download; --patience SECONDS waits longer")
        }
        return run
    }

    /// Copies the image into an OCI layout, under the tag `image`.
    package func copy(into layout: String, options: [String] = []) throws(CommandError) {
        if let domain { return try domain.copy(title, into: layout) }
        let isShown = isatty(STDERR_FILENO) == 1
        if isShown { Notices.send("\(title)\n") }
        var last = ""
        var since = MonotonicTime.awakeMilliseconds()
        let words: [String] =
            ["copy", "--retry-times", "2"] + options + [reference, "oci:\(layout):image"]
        let run: ToolRun = try skopeo(words, optionPrefix: "src-", isShown: isShown) {
            let now = ImageSource.progress(in: layout)
            if now != last {
                last = now
                since = MonotonicTime.awakeMilliseconds()
            }
            return MonotonicTime.awakeMilliseconds() - since > timeout * 1_000
        }
        guard run.hasSucceeded else { throw ImageToolErrors.failure(run.errorOutput, self) }
    }

    /// The words before skopeo or buildah. Unlike docker, they fail if `DOCKER_CONFIG` has no `config.json`.
    package static var toolPrefix: [String] {
        guard let directory = ProcessEnvironment.environment()["DOCKER_CONFIG"],
            FileStatus(directory + "/config.json") == nil
        else { return [] }
        return ["env", "--unset", "DOCKER_CONFIG"]
    }

    /// Without a session, skopeo looks for logins in /run/containers, and gives up where root's tools have made that for
    /// themselves alone. Then there are none, but for those in the user's home.
    ///
    /// - Returns: whether a variable was set for it.
    private static func hideLogins() -> Bool {
        guard getenv("XDG_RUNTIME_DIR") == nil,
            Glibc.access("/run/containers/\(geteuid())/auth.json", F_OK) < 0, errno == EACCES
        else { return false }
        return setenv("XDG_RUNTIME_DIR", "/", 1) == 0
    }

    /// Changes as long as something arrives.
    private static func progress(in layout: String) -> String {
        FileBytes.names(in: layout).map { "\($0) \(FileStatus("\(layout)/\($0)")?.size ?? 0)" }.joined(
            separator: ",")
            + " \(FileBytes.names(in: layout + "/blobs/sha256").count)"
    }

    /// The image's configuration before skopeo converts it to OCI, which has no health check; null if there is none.
    func originalConfiguration() throws(CommandError) -> JSON {
        guard domain == nil else { return .null }
        let deadline: Int = MonotonicTime.awakeMilliseconds() + timeout * 1_000
        let run: ToolRun = try skopeo(["inspect", "--config", "--raw", reference]) {
            MonotonicTime.awakeMilliseconds() > deadline
        }
        // A registry that refuses this request would otherwise leave the image without its check.
        guard run.hasSucceeded || registry == nil else {
            throw ImageToolErrors.failure(run.errorOutput, self)
        }
        return JSON(parsing: run.output) ?? .null
    }

    /// If the host has no signature policy, no signatures are required.
    private var policy: [String] {
        let home = getenv("HOME").map { String(cString: $0) } ?? ""
        let files = ["\(home)/.config/containers/policy.json", "/etc/containers/policy.json"]
        return files.contains { Glibc.access($0, R_OK) == 0 } ? [] : ["--insecure-policy"]
    }
}
