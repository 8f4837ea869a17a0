// The source from which skopeo copies an image: a registry, or a file that some tool has saved.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct ImageSource {
    /// The source in skopeo's syntax: `docker://…`, `docker-archive:…` or `oci:…`.
    private(set) var reference: String
    /// The name to display.
    let title: String
    /// The registry's name, if the source is a registry.
    var registry: String?
    /// Whether the registry is on this host, and so may use plain HTTP.
    var isLocal = false
    /// The login that is used in place of the user's own login files.
    var login: RegistryLogin?
    /// The number of seconds without progress after which a download from a registry is aborted.
    package var timeout = 60
    /// If set, the image is fetched from the domain's other hosts instead of from `reference`.
    package var domain: PeerImageFetcher?

    /// Whether the image is fetched from its registry by the digest that a deployment specifies. Such an image doesn't count as
    /// chosen by a user.
    var isOrdered = false

    /// Creates a source for an image in a registry.
    ///
    /// - Parameter index: the digest of the image version to fetch, regardless of where the tag points now.
    package init(of name: ContainerImageName, index: String? = nil) {
        reference =
            "docker://" + (index.map { "\(name.registry)/\(name.repository)@\($0)" } ?? name.reference)
        title = name.shortName
        registry = name.registry
        isLocal = name.hasLocalRegistry
    }

    package init(reference: String, title: String) {
        self.reference = reference
        self.title = title
    }

    // MARK: Copying

    /// Resolves the tag to a digest at the registry. All further requests use that digest, because the tag may move meanwhile.
    ///
    /// - Returns: nil unless the source is a registry that has the image in a format with stable digests.
    mutating func resolveTagToDigest(_ name: ContainerImageName) throws(CommandError) -> (
        index: String, platforms: [String]
    )? {
        guard domain == nil, registry != nil else { return nil }
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + timeout * 1_000
        let run: ExternalToolResult = try runSkopeo(["inspect", "--raw", "--retry-times", "2", reference]) {
            MonotonicTime.millisecondsExcludingSuspend() > deadline
        }
        guard run.hasSucceeded else {
            throw ImageToolErrorTranslator.commandError(fromToolOutput: run.errorOutput, source: self)
        }
        guard let document = JSON(parsing: run.output), document["schemaVersion"].integer == 2 else {
            return nil
        }
        let index: String = "sha256:" + SHA256.hash(run.output).hex
        let images: [JSON] = document["manifests"].list.filter { $0["platform"]["os"].text == "linux" }
        let own: [String] = images.filter { $0["platform"]["architecture"].text == ImageArchitecture.own }
            .compactMap { $0["digest"].text }
        // If the image has several variants for this host's CPU architecture, refer to the multi-platform index, and let skopeo
        // choose the variant.
        reference =
            ImageSource(
                of: name, index: own.count == 1 && ContainerImageName.isDigest(own[0]) ? own[0] : index
            )
            .reference
        let platforms = Set(
            images.compactMap { $0["platform"]["architecture"].text }.filter(WorkloadName.isDNSLabel))
        return (index, Array(platforms.sorted().prefix(32)))
    }

    /// Runs skopeo against this source.
    ///
    /// - Parameters:
    ///   - optionPrefix: the prefix of the subcommand's options that apply to the source.
    ///   - hasStalled: called every second; returning true aborts a request to a registry.
    private func runSkopeo(
        _ words: [String], optionPrefix: String = "", isShown: Bool = false, hasStalled: @escaping () -> Bool
    ) throws(CommandError) -> ExternalToolResult {
        let isHidden = ImageSource.skipInaccessibleSystemLogins()
        defer { if isHidden { unsetenv("XDG_RUNTIME_DIR") } }
        // The login file exists only during this call, so that the programs that unpack the image don't inherit it.
        let loginFile: InheritedMemoryFile? = try login?.makeAuthFile(for: registry ?? "")
        defer { withExtendedLifetime(loginFile) {} }
        let access: [String] =
            (loginFile.map { ["--\(optionPrefix)authfile", $0.path] } ?? [])
            + (isLocal ? ["--\(optionPrefix)tls-verify=false"] : [])
        let subcommand: [String] = [words[0]] + access + words.dropFirst()
        var isGivenUp: Bool = false
        // Override the architecture, because skopeo defaults to the one that it was built for, while mesh uses the kernel's.
        let run = try ExternalToolResult.run(
            ImageSource.toolPrefix + ["skopeo", "--override-arch", ImageArchitecture.own] + policyOptions
                + subcommand,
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
    package func copyImage(intoOCILayout layout: String, options: [String] = []) throws(CommandError) {
        if let domain { return try domain.copyImage(titled: title, into: layout) }
        let isShown = isatty(STDERR_FILENO) == 1
        if isShown { UserNotices.send("fetching \(title)\n") }
        var last = ""
        var since = MonotonicTime.millisecondsExcludingSuspend()
        let words: [String] =
            ["copy", "--retry-times", "2"] + options + [reference, "oci:\(layout):image"]
        let run: ExternalToolResult = try runSkopeo(words, optionPrefix: "src-", isShown: isShown) {
            let now = ImageSource.downloadProgressFingerprint(ofLayout: layout)
            if now != last {
                last = now
                since = MonotonicTime.millisecondsExcludingSuspend()
            }
            return MonotonicTime.millisecondsExcludingSuspend() - since > timeout * 1_000
        }
        guard run.hasSucceeded else {
            throw ImageToolErrorTranslator.commandError(fromToolOutput: run.errorOutput, source: self)
        }
    }

    /// The command prefix for skopeo and buildah. The prefix unsets `DOCKER_CONFIG` if that directory has no `config.json`,
    /// because these tools would then fail, unlike docker.
    package static var toolPrefix: [String] {
        guard let directory = ProcessEnvironment.environment()["DOCKER_CONFIG"],
            FileStatus(directory + "/config.json") == nil
        else { return [] }
        return ["env", "--unset", "DOCKER_CONFIG"]
    }

    /// Stops skopeo from looking for logins in /run/containers if that directory is inaccessible. skopeo looks there if
    /// XDG_RUNTIME_DIR is unset, and fails if root's tools have made the directory private. Only the logins in the user's home
    /// directory are then used.
    ///
    /// - Returns: whether XDG_RUNTIME_DIR was set for that purpose.
    private static func skipInaccessibleSystemLogins() -> Bool {
        guard getenv("XDG_RUNTIME_DIR") == nil,
            Glibc.access("/run/containers/\(geteuid())/auth.json", F_OK) < 0, errno == EACCES
        else { return false }
        return setenv("XDG_RUNTIME_DIR", "/", 1) == 0
    }

    /// Returns a fingerprint of the layout's files, which changes while the download makes progress.
    private static func downloadProgressFingerprint(ofLayout layout: String) -> String {
        FileBytes.entryNames(inDirectory: layout).map { "\($0) \(FileStatus("\(layout)/\($0)")?.size ?? 0)" }
            .joined(
                separator: ",")
            + " \(FileBytes.entryNames(inDirectory: layout + "/blobs/sha256").count)"
    }

    /// Returns the image's configuration before skopeo converts it to OCI, which drops the health check. Returns null if there is
    /// none, or if the image comes from another host.
    func imageConfigBeforeOCIConversion() throws(CommandError) -> JSON {
        guard domain == nil else { return .null }
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + timeout * 1_000
        let run: ExternalToolResult = try runSkopeo(["inspect", "--config", "--raw", reference]) {
            MonotonicTime.millisecondsExcludingSuspend() > deadline
        }
        // Throw if a registry rejects this request, because the image would otherwise silently lose its health check.
        guard run.hasSucceeded || registry == nil else {
            throw ImageToolErrorTranslator.commandError(fromToolOutput: run.errorOutput, source: self)
        }
        return JSON(parsing: run.output) ?? .null
    }

    /// skopeo's signature policy option. If the host has no policy file, no signatures are required.
    private var policyOptions: [String] {
        let home = getenv("HOME").map { String(cString: $0) } ?? ""
        let files = ["\(home)/.config/containers/policy.json", "/etc/containers/policy.json"]
        return files.contains { Glibc.access($0, R_OK) == 0 } ? [] : ["--insecure-policy"]
    }
}
