import ArgumentParser
import Deployments
import HostSupport
import Images
import Workloads

struct ImagePull: Command {
    static let configuration = CommandConfiguration(
        commandName: "pull", abstract: "Pull images from their registries.",
        discussion: """
            Images are named as in Docker: nginx, ghcr.io/a/b:1, localhost:5000/web. Existing docker, podman \
            and skopeo logins are used. Layers that are already present are not downloaded again. Exit \
            codes: 0 pulled; 1 a pull failed.
            """)

    @Argument(help: "One or more images: NAME, NAME:TAG or NAME@DIGEST.") var names: [String]
    @Option(help: "Log in as this user, with the password from the terminal or standard input.") var login:
        String?
    @Option(
        name: .customLong("patience"),
        help: ArgumentHelp("Timeout for an unresponsive registry.", valueName: "seconds"))
    var timeout = 60
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard timeout > 0 else { throw ValidationError("--patience must be 1 or more") }
    }

    func makeOutput() throws -> CommandOutput {
        _ = try names.map(ImageNameArgument.parseImageName)
        let login: RegistryLogin? = try login.map { (user) throws(CommandError) in
            try RegistryLogin(asking: user)
        }
        return try ImagePull.pull(names, into: options.directories.paths, timeout: timeout, login: login)
            .makeOutput(json: options.json)
    }

    static func pull(_ names: [String], into paths: MeshPaths, timeout: Int = 60, login: RegistryLogin? = nil)
        throws
        -> ImageCommandResults
    {
        let wanted: [ContainerImageName] = try names.map(ImageNameArgument.parseImageName)
        let store = ImageStore(paths: paths)
        var outcomes = ImageCommandResults()
        for name in wanted {
            var source = ImageSource(of: name)
            source.timeout = timeout
            do throws(CommandError) {
                let image = try store.fetchFromRegistryOrOtherHost(source, as: name, login: login)
                let access = RegistryCredentialStore(store.paths)
                if let login, access.isRepositoryTrackedForUpdates(name) {
                    try access.storeLoginAndProxy(login, for: name)
                }
                outcomes.addSuccess(image, "pulled, \(HumanReadable.bytes(Int(clamping: image.bytes)))")
            } catch { outcomes.addFailure(name.fullName, error) }
        }
        // Skip the cleanup after a failure, so that the next attempt can reuse the parts of an interrupted pull.
        if !outcomes.hasFailed { try store.removeUnusedImageData() }
        return outcomes
    }
}
