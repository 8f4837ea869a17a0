// Where an image comes from, as skopeo copies it: a registry, or a file that some tool has saved.

import Glibc
import HostSupport
import SystemIO
import Workloads

package struct ImageSource {
    /// In skopeo's words: `docker://…`, `docker-archive:…`, `oci:…`.
    let reference: String
    /// The name to display.
    let title: String
    /// The registry's name, if the source is a registry.
    var registry: String?
    /// A registry on this host may use plain HTTP.
    var isLocal = false
    /// The registry's credentials file, used in place of the user's own login files.
    var loginFile: String?
    /// A registry that sends nothing for so many seconds is given up.
    package var timeout = 60
    /// Other hosts of the domain, in place of `reference`.
    package var domain: DomainImages?

    package init(of name: ImageName) {
        reference = "docker://" + name.reference
        title = name.familiar
        registry = name.registry
        isLocal = name.isLocal
    }

    package init(reference: String, title: String) {
        self.reference = reference
        self.title = title
    }

    // MARK: Copying

    /// Copies the image into an OCI layout, under the tag `image`.
    package func copy(into layout: String, options: [String] = []) throws(CommandError) {
        if let domain { return try domain.copy(title, into: layout) }
        let isShown = isatty(STDERR_FILENO) == 1
        if isShown { Notices.send("\(title)\n") }
        var last = ""
        var since = monotonicMilliseconds()
        var hasStalled = false
        let isHidden = ImageSource.hideLogins()
        defer { if isHidden { unsetenv("XDG_RUNTIME_DIR") } }
        let run = try ToolRun.run(
            ["skopeo"] + policy + ["copy", "--retry-times", "2"] + options + access + [
                reference, "oci:\(layout):image",
            ],
            isShown: isShown
        ) {
            let now = ImageSource.progress(in: layout)
            if now != last {
                last = now
                since = monotonicMilliseconds()
            }
            hasStalled = registry != nil && monotonicMilliseconds() - since > timeout * 1_000
            return hasStalled
        }
        guard !hasStalled else {
            throw CommandError(
                "\(registry ?? title) has sent nothing of \(title) for \(timeout) s",
                fix: "try again: the download resumes; --patience SECONDS waits longer")
        }
        guard run.hasSucceeded else { throw ImageToolErrors.failure(run.errorOutput, self) }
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
        let words =
            ["skopeo"] + policy + ["--command-timeout", "\(timeout)s", "inspect", "--config", "--raw"]
        let isHidden = ImageSource.hideLogins()
        defer { if isHidden { unsetenv("XDG_RUNTIME_DIR") } }
        let run: ToolRun = try ToolRun.run(words + inspection + [reference])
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

    private var access: [String] {
        (loginFile.map { ["--src-authfile", $0] } ?? []) + (isLocal ? ["--src-tls-verify=false"] : [])
    }

    private var inspection: [String] {
        (loginFile.map { ["--authfile", $0] } ?? []) + (isLocal ? ["--tls-verify=false"] : [])
    }
}
