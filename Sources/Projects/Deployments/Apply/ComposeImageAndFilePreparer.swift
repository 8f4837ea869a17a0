// Prepares what a compose project's services need on the disk before they start: built images, and the project's own files.

import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import SystemIO
import Workloads

package struct ComposeImageAndFilePreparer {
    package let paths: MeshPaths
    /// Whether existing images are fetched and built again.
    package let isFresh: Bool
    /// Whether to rebuild the images that the project builds, without fetching the other images again.
    package var rebuilds: Bool
    /// Called with a base image's name just before a build looks for that image in mesh's store. Not called for a base image that
    /// the project builds.
    package var refreshBase: (ContainerImageName) throws(CommandError) -> Void = { _ in }

    private let received: ReceivedProjectContext?

    package init(
        paths: MeshPaths, isFresh: Bool, rebuilds: Bool = false, received: ReceivedProjectContext? = nil
    ) {
        self.paths = paths
        self.isFresh = isFresh
        self.rebuilds = rebuilds
        self.received = received
    }

    /// Pulls and builds the workloads' images. Doesn't change any deployment.
    ///
    /// - Parameter project: all the project's services, whose built images may be the base images of `workloads`.
    package func pullAndBuildImages(
        _ workloads: [WorkloadToApply], projectWorkloads project: [WorkloadToApply]? = nil
    )
        throws(CommandError)
    {
        if !isFresh { fetchCurrentlyDeployedImages(of: workloads) }
        // With `--pull`, don't pull here for workloads whose config names an image, because the loop below fetches that image anyway.
        let followed = workloads.filter { !isFresh || $0.configuration.image.name.isEmpty }
        ImageStore(paths: paths).pullAgain(followed.flatMap { $0.compose?.followedImages ?? [] })
        let services = workloads.compactMap(\.compose).flatMap(\.services)
        var builds = ProjectImageBuilder(
            (project ?? workloads).compactMap(\.compose).flatMap(\.services), paths: paths,
            isFresh: isFresh || rebuilds,
            pulls: isFresh)
        builds.received = received
        builds.refreshBase = refreshBase
        let wanted =
            workloads.filter { $0.compose == nil }.map { ($0.configuration.image.name, .whenMissing) }
            + services.map { ($0.configuration.image.name, $0.pulling) }
        var fetched: Set<String> = []
        for (image, pulling) in wanted where !image.isEmpty && fetched.insert("\(pulling) \(image)").inserted
        {
            let name = try ImageNameArgument.parseImageName(image)
            if !builds.buildsImage(name) { try pullImageIfRequired(name, pulling) }
        }
        for service in services where service.build != nil {
            try builds.buildIfNeeded(try ImageNameArgument.parseImageName(service.configuration.image.name))
        }
    }

    /// Writes the workloads' secrets and configs. Writes nothing unless all of them can be read.
    package func writeSecretsAndConfigs(_ workloads: [WorkloadToApply]) throws(CommandError) {
        var files: [(file: ComposeWorkload.SecretOrConfigFile, content: [UInt8], namespace: String)] = []
        for case let workload? in workloads.map(\.compose) {
            for file in workload.files {
                files.append(
                    (
                        file, try ComposeImageAndFilePreparer.content(of: file),
                        workload.configuration.workload.namespace
                    ))
            }
        }
        for (file, content, namespace) in files {
            try writeSecretOrConfigVolume(file, content: content, namespace: namespace)
        }
        try VolumesFromImageSharing.convertToNamedVolumes(workloads, in: paths)
    }

    // MARK: Images

    /// Fetches the exact images that are already deployed. Reapplying an unchanged file then normally changes nothing, even if
    /// this manager has other versions of those images.
    private func fetchCurrentlyDeployedImages(of workloads: [WorkloadToApply]) {
        let store = ImageStore(paths: paths)
        var seen: Set<ContainerImageName> = []
        for workload in workloads where !workload.configuration.placement.update.isSet {
            for case let name? in workload.configuration.images.map({
                try? ContainerImageName(parsing: $0.name)
            })
            where DeploymentOrderDiskReader.readWorkloadSpec(of: workload.spec.workload, in: paths)?.images[
                name] != nil
                && seen.insert(name).inserted
            {
                guard let digest = store.deployedDigestToSwitchTo(for: name, in: workload.spec.workload),
                    digest != store.pinnedDockerImport(of: name, for: workload.spec.workload)?.digest
                else {
                    continue
                }
                do throws(CommandError) { try store.fetchAndTagImage(digest: digest, as: name) } catch {
                    UserNotices.send(
                        "mesh: cannot fetch the deployed image of \(name.shortName), "
                            + "so a different version may replace it: \(error.what)\n"
                    )
                }
            }
        }
    }

    /// Enforces the pull policies `always` and `never`, and pulls the image again if `isFresh`.
    private func pullImageIfRequired(_ name: ContainerImageName, _ pulling: ComposeWorkload.PullPolicy)
        throws(CommandError)
    {
        let store = ImageStore(paths: paths)
        if pulling == .never {
            guard store.image(name) == nil else { return }
            throw CommandError(
                "the image \(name.shortName) is not on this host, and pull_policy: never prevents pulling it",
                fix: "mesh image pull \(name.shortName), or mesh image import FILE")
        }
        if isFresh || pulling == .always {
            do throws(CommandError) { _ = try store.fetchAndStore(ImageSource(of: name), as: name) } catch {
                // Fall back on the local image, so that `pull_policy: always` doesn't keep a service down while its registry is
                // unreachable.
                guard !isFresh, store.image(name) != nil else { throw error }
                store.warnOfFailedPull(name, error)
            }
        }
    }

    // MARK: Files

    static func content(of file: ComposeWorkload.SecretOrConfigFile) throws(CommandError) -> [UInt8] {
        switch file.content {
        case .text(let text): Array(text.utf8)
        case .copy(let path): try FileContent.read(path, atMost: 64 << 20)
        case .output(let command): try SecretCommandExecutor.output(of: command)
        }
    }

    /// Writes a secret or config as a single-file volume.
    private func writeSecretOrConfigVolume(
        _ file: ComposeWorkload.SecretOrConfigFile, content: [UInt8], namespace: String
    )
        throws(CommandError)
    {
        let location = paths.volumeDirectory(file.name, of: namespace)
        try PrivateDirectory.createWithParents(FilePath.directory(of: location), inStateDirectoryOf: paths)
        let draft = "\(location).\(getpid())"
        try FileContent.write(content, to: draft)
        // Open the file first, because its final owner and mode may deny this user access.
        let descriptor: Int32 = open(draft, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw DiskSpace.writeError(location) }
        defer { close(descriptor) }
        fchmod(descriptor, mode_t(file.mode))
        do { try ComposeImageAndFilePreparer.changeOwner(draft, toOwnerOf: file) } catch {
            unlink(draft)
            throw error
        }
        guard fsync(descriptor) == 0, DurableFileOperations.rename(draft, to: location) else {
            throw CommandError(
                "cannot write \(location): \(errorText(errno))", fix: "check its directory")
        }
    }

    static func changeOwner(_ path: String, toOwnerOf file: ComposeWorkload.SecretOrConfigFile)
        throws(CommandError)
    {
        guard let owner = file.owner, owner != "0:0" else { return }
        let run: ExternalToolResult = try UserNamespaceRunner.runInUserNamespace(["chown", owner, path])
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot change the owner of \(file.name) to \(owner): "
                    + "\(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "remove uid and gid, or allocate subordinate ids (usermod --add-subuids)")
        }
    }
}
