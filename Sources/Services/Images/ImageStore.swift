// The images of one user on disk: see `MeshPaths.imagesDirectory`.
//
// Theory of operation
//
//   skopeo copies into a separate layout below `coming` (`BlobStagingDirectory`). A layer that is already present isn't downloaded
//   again, even after an interrupted copy. umoci unpacks the image next to that layout. Both are renamed into place once they
//   are complete and synced, and only then is the name written, so a partial image is never found. Before that, files of
//   layers shared with other images become hard links to theirs (`ImageTreeDeduplicator`).
//
//   An image whose name moves to another image stays pinned by its digest while a current or previous order names it.
//
//   Each copy holds a shared lock. A removal needs the lock exclusively, and otherwise leaves the blobs for the next time.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

package struct ImageStore {
    package let paths: MeshPaths

    package init(paths: MeshPaths) {
        self.paths = paths
    }

    // MARK: Reading

    /// Returns the local images that have a name.
    package func images() -> [StoredImage] { images(in: paths.imageNamesDirectory) }

    /// The paths that any image here declares as volumes.
    package var declaredVolumePaths: [String] {
        (images() + images(in: paths.pinnedImagesDirectory)).flatMap(\.volumes).compactMap {
            try? ConfigurationGrammar.parseMountTarget($0)
        }
    }

    private func images(in directory: String) -> [StoredImage] {
        FileBytes.entryNames(inDirectory: directory).filter { !$0.contains(".") }.compactMap {
            image(at: "\(directory)/\($0)")
        }.sorted { $0.title < $1.title }
    }

    package func image(_ name: ContainerImageName) -> StoredImage? {
        image(at: paths.imageMetadataFile(name)).flatMap {
            FileStatus(paths.unpackedImageDirectory($0)) == nil ? nil : $0
        }
    }

    /// Returns the image that this host runs for a deployed digest, even if `name` now refers to another image.
    package func image(_ name: ContainerImageName, digest: String) -> StoredImage? {
        let pinned: StoredImage? = image(at: paths.imageMetadataFile(name, pinned: digest))
        return [image(name).flatMap { $0.digest == digest ? $0 : nil }, pinned].compactMap { $0 }.first {
            FileStatus(paths.unpackedImageDirectory($0)) != nil
        }
    }

    /// Returns the local image of `name` whose index digest in the registry is `index`.
    package func image(_ name: ContainerImageName, indexDigest index: String) -> StoredImage? {
        (images() + images(in: paths.pinnedImagesDirectory)).first {
            $0.name == name.fullName && $0.index == index && !index.isEmpty
                && FileStatus(paths.unpackedImageDirectory($0)) != nil
        }
    }

    private func image(at path: String) -> StoredImage? {
        (try? FileContent.read(path, atMost: Limits.imageDocumentBytesMaximum)).flatMap {
            try? StoredImage(canonical: $0)
        }
    }

    // MARK: Fetching

    /// Fetches an image, and stores it under `name`.
    ///
    /// - Parameter takesName: if false, the image is only pinned by its digest, and the name still refers to its current image.
    package func fetchAndStore(
        _ source: ImageSource, as name: ContainerImageName, login: RegistryLogin? = nil,
        assignsName takesName: Bool = true
    ) throws(CommandError) -> StoredImage {
        let access = RegistryCredentialStore(paths)
        var login: RegistryLogin? = login
        if login == nil, source.registry != nil, source.domain == nil {
            let found = RegistryLogin.find(for: name)
            login = found.map { $0.isKnownToSkopeo ? nil : $0.login } ?? access.login(for: name)
        }
        return try access.withStoredProxyEnvironment(for: name) { () throws(CommandError) in
            try download(source, as: name, login: login, assignsName: takesName)
        }
    }

    private func download(
        _ source: ImageSource, as name: ContainerImageName, login: RegistryLogin?, assignsName takesName: Bool
    )
        throws(CommandError) -> StoredImage
    {
        // Reset the umask, because paths for which the image gives no mode, especially its root, must be readable.
        umask(0o022)
        try paths.makeImageDirectories()
        let lock = try acquireStoreLock(LOCK_SH)
        defer { close(lock) }
        let layout =
            "\(paths.incomingImagesDirectory)/\(getpid())-\(MonotonicTime.millisecondsExcludingSuspend())"
        let tree = layout + ".tree"
        defer {
            _ = try? UserNamespaceRunner.removeTrees([layout, tree, layout + ".gzip", tree + ".link"])
        }
        try PrivateDirectory.createWithParents(layout, inStateDirectoryOf: paths)
        var source = source
        source.login = login
        let version = try source.resolveTagToDigest(name)
        let staging = BlobStagingDirectory(layout: layout, paths: paths)
        if source.domain == nil {
            try staging.downloadThenMoveToSharedBlobs { () throws(CommandError) in
                try source.copyImage(intoOCILayout: layout)
            }
        } else {
            // Blobs from other hosts go directly to the shared blob directory. Complete blobs are renamed into place, and partial
            // downloads stay in that directory so that they can be resumed.
            try staging.symlinkLayoutToSharedBlobs()
            try source.copyImage(intoOCILayout: layout)
        }
        let document = try ImageMetadata(in: layout)
        guard document.system == "linux", ImageArchitecture.canRun(document.architecture) else {
            throw CommandError(
                "\(source.title) is for \(document.system) on \(document.architecture), and this host is linux on "
                    + ImageArchitecture.own,
                fix: "choose an image for \(ImageArchitecture.own), or install qemu-user-static")
        }
        var stored = document.makeStoredImage(
            named: name, originalConfig: try source.imageConfigBeforeOCIConversion())
        stored.arrived = UInt64(WallTime.currentSeconds()) * 1_000
        if let version { (stored.index, stored.platforms) = version }
        stored.hasOneOwner = try mappedUserIDCount() == 1
        try unpackImageLayers(layout, document, stored, temporaryDirectory: tree)
        try commitLayout(layout, at: "\(paths.imageLayoutsDirectory)/\(stored.hash)")
        if takesName {
            try assignName(name, to: stored)
            try recordDeployedDigestsToReplace(
                of: name, isChosenByUser: source.domain == nil && !source.isOrdered)
            if source.registry != nil { recordRegistryOrigin(stored, as: name) }
        } else {
            try pinByDigest(stored, as: name, for: stored.digest)
        }
        return stored
    }

    func pinByDigest(_ image: StoredImage, as name: ContainerImageName, for digest: String)
        throws(CommandError)
    {
        try write(image, to: paths.imageMetadataFile(name, pinned: digest))
    }

    package func assignName(_ name: ContainerImageName, to stored: StoredImage) throws(CommandError) {
        if let former = image(name), former.digest != stored.digest {
            try write(former, to: paths.imageMetadataFile(name, pinned: former.digest))
        }
        try write(stored, to: paths.imageMetadataFile(name))
        unlink(paths.imageMetadataFile(name, pinned: stored.digest))
    }

    /// Runs `body` under the shared lock, so that `removeUnusedImageData` deletes no image data meanwhile.
    package func withSharedLock(_ body: () throws -> Void) throws {
        try paths.makeImageDirectories()
        let lock = try acquireStoreLock(LOCK_SH)
        defer { close(lock) }
        try body()
    }

    /// Returns the number of user IDs that can own the files of images.
    private func mappedUserIDCount() throws(CommandError) -> Int {
        Int(
            String(decoding: try UserNamespaceRunner.runInUserNamespace([]).output, as: UTF8.self).filter(
                \.isNumber)) ?? 1
    }

    private func unpackImageLayers(
        _ original: String, _ document: ImageMetadata, _ image: StoredImage, temporaryDirectory draft: String
    )
        throws(CommandError)
    {
        let location = paths.unpackedImageDirectory(image)
        guard FileStatus(location) == nil else { return }
        if image.hasOneOwner {
            UserNotices.send(
                "mesh: all files of \(image.title) will belong to you, "
                    + "because you have no subordinate ids; programs that switch users can't run. As root: "
                    + "usermod --add-subuids 100000-165535 --add-subgids 100000-165535 USER, and pull it again\n"
            )
        }
        var layout = original
        // Convert zstd layers to gzip in a temporary layout, because Debian 12's umoci can't read zstd. The image retains its
        // original blobs and digest.
        if document.hasZstdLayers {
            layout += ".gzip"
            try ImageSource(reference: "oci:\(original):image", title: image.title).copyImage(
                intoOCILayout: layout,
                options: ["--dest-compress-format", "gzip", "--dest-compress-level", "1"])
        }
        // The final `mv` also runs inside the user namespace, because the image's root directory may not be writable by its owner.
        let script = """
            umoci raw unpack $4 --image "$1:image" "$2" >&2 || exit
            draft=$2 place=$3 mesh=$5; shift 5
            for other; do "$mesh" \(ImageTreeDeduplicator.subcommand) "$draft" "$other"; done
            sync -f "$draft" && exec mv -T -- "$draft" "$place"
            """
        let mesh = ProgramSearch.findMeshProgram("mesh") ?? "mesh"
        let run = try UserNamespaceRunner.runUnpackScript(
            script,
            [layout, draft, location, image.hasOneOwner ? "--rootless" : "", mesh]
                + unpackedImagesSharingLayers(with: document, image),
            into: paths.imagesDirectory,
            makesDevices: true)
        guard !run.hasSucceeded, FileStatus(location) == nil else { return }
        if run.errorOutput.contains("umoci: not found") {
            throw CommandError(
                "images need umoci, which isn't installed", fix: "as root: apt install skopeo umoci")
        }
        _ = try? UserNamespaceRunner.removeTrees([draft])
        let blobs = ImageMetadata.blobDigests(in: layout).map { ImageMetadata.blobPath($0, in: layout) }
        if UserNamespaceRunner.lacksDiskSpace(for: blobs, at: paths.imagesDirectory) {
            throw FileWriteErrors.diskFull(image.title)
        }
        throw CommandError(
            "cannot unpack \(image.title): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
            fix: "pull it again, or check whether other images unpack")
    }

    /// Returns a small set of unpacked trees that together contain all of the image's layers that are already present.
    private func unpackedImagesSharingLayers(with document: ImageMetadata, _ image: StoredImage) -> [String] {
        let others = (images() + images(in: paths.pinnedImagesDirectory)).filter {
            $0.hasOneOwner == image.hasOneOwner && FileStatus(paths.unpackedImageDirectory($0)) != nil
        }.map { other in
            (other, (try? ImageMetadata(in: "\(paths.imageLayoutsDirectory)/\(other.hash)"))?.layers ?? [])
        }
        var (open, trees) = (document.layers, [String]())
        while let (best, layers) = others.max(by: {
            open.intersection($0.1).count < open.intersection($1.1).count
        }),
            !open.isDisjoint(with: layers)
        {
            trees.append(paths.unpackedImageDirectory(best))
            open.subtract(layers)
        }
        return trees
    }

    private func commitLayout(_ layout: String, at location: String) throws(CommandError) {
        guard FileStatus(location) == nil else { return }
        // Tolerate an existing directory, because another pull may have finished first with the same blobs.
        guard ["index.json", "oci-layout"].allSatisfy({ DurableFileOperations.sync("\(layout)/\($0)") }),
            DurableFileOperations.rename(layout, to: location) || errno == EEXIST || errno == ENOTEMPTY
        else { throw FileWriteErrors.unwritable(location) }
    }

    private func write(_ image: StoredImage, to path: String) throws(CommandError) {
        do { try FileBytes.replace(path, with: image.encoded()) } catch {
            throw FileWriteErrors.unwritable(path, code: error.code)
        }
    }

    // MARK: Removing

    /// Removes an image's name. Its files become eligible for removal if no other name refers to them.
    package func remove(_ image: StoredImage) throws(CommandError) {
        let others = images().filter { $0.digest == image.digest && $0.name != image.name }
        if others.isEmpty, isInUse(image) {
            throw CommandError(
                "\(image.title) is in use by a workload", fix: "stop the workload first; see mesh status")
        }
        guard let name = try? ContainerImageName(parsing: image.name),
            unlink(paths.imageMetadataFile(name)) == 0
        else {
            throw FileWriteErrors.unwritable(image.name)
        }
        unlink(originSymlinkPath(name))
        unlink(replacedDigestsFile(name))
        unlink(pinnedDockerImportsPath(of: name))
    }

    package func isInUse(_ image: StoredImage) -> Bool {
        let tree = open(paths.unpackedImageDirectory(image), O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if tree >= 0 { close(tree) } }
        return tree >= 0 && flock(tree, LOCK_EX | LOCK_NB) < 0
    }

    /// Removes image data that has no name, isn't pinned and isn't in use. Does nothing while another process holds the store's
    /// lock, for example during a pull.
    package func removeUnusedImageData() throws(CommandError) {
        guard FileStatus(paths.imagesDirectory) != nil else { return }
        let lock = try acquireStoreLock(LOCK_EX | LOCK_NB)
        defer { if lock >= 0 { close(lock) } }
        guard lock >= 0 else { return }
        let known = images() + pruneAndListPinnedImages()
        var over = FileBytes.entryNames(inDirectory: paths.incomingImagesDirectory).map {
            "\(paths.incomingImagesDirectory)/\($0)"
        }
        let trees = Set(known.map(paths.unpackedImageDirectory))
        for name in FileBytes.entryNames(inDirectory: paths.imageTreesDirectory) {
            let location = "\(paths.imageTreesDirectory)/\(name)"
            let tree = open(location, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
            if !trees.contains(location), tree < 0 || flock(tree, LOCK_EX | LOCK_NB) == 0 {
                over.append(renameForRemoval(location))
            }
            if tree >= 0 { close(tree) }
        }
        let hashes = Set(known.map(\.hash))
        var needed: Set<String> = []
        for hash in FileBytes.entryNames(inDirectory: paths.imageLayoutsDirectory) {
            let layout = "\(paths.imageLayoutsDirectory)/\(hash)"
            if hashes.contains(hash) {
                needed.formUnion(
                    ImageMetadata.blobDigests(in: layout).map { String($0.dropFirst("sha256:".count)) })
            } else {
                over.append(renameForRemoval(layout))
            }
        }
        let blobs = paths.imageBlobsDirectory + "/sha256"
        for blob in FileBytes.entryNames(inDirectory: blobs) where !needed.contains(blob) {
            unlink("\(blobs)/\(blob)")
        }
        guard !over.isEmpty else { return }
        _ = try UserNamespaceRunner.removeTrees(over)
    }

    /// Renames a directory before its removal, so that a pull doesn't mistake the remains of an interrupted removal for a
    /// complete image. The parent stays the same, because moving a directory elsewhere needs write access to it.
    private func renameForRemoval(_ location: String) -> String {
        let aside = "\(FilePath.directory(of: location))/gone-\(UInt64.random(in: 0...(.max)))"
        return rename(location, aside) == 0 ? aside : location
    }

    /// An image is kept by its digest (pinned) while it is still needed, for example by a deployment. Deletes the other pins, and
    /// returns the images that stay pinned.
    private func pruneAndListPinnedImages() -> [StoredImage] {
        let files: [String] = FileBytes.entryNames(inDirectory: paths.pinnedImagesDirectory).filter {
            !$0.contains(".")
        }
        let ordered = files.isEmpty ? [] : DeploymentOrderDiskReader.referencedImages(in: paths)
        return files.map { "\(paths.pinnedImagesDirectory)/\($0)" }.compactMap { path in
            guard let image = image(at: path), let name = try? ContainerImageName(parsing: image.name) else {
                return nil
            }
            if ordered.contains(where: { $0[name].map { paths.imageMetadataFile(name, pinned: $0) } == path })
                || dockerImportDigests(of: name).values.contains(image.digest)
            {
                return image
            }
            unlink(path)
            return nil
        }
    }

    // MARK: Lock and origin files

    /// Takes the image store's lock, and returns its descriptor. Returns -1 if another process holds the lock and `kind` is
    /// non-blocking.
    private func acquireStoreLock(_ kind: Int32) throws(CommandError) -> Int32 {
        let path = paths.imagesDirectory + "/lock"
        let file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw FileWriteErrors.unwritable(path) }
        if flock(file, kind) == 0 { return file }
        close(file)
        return -1
    }

    /// Records that `image` was pulled from the registry of `name`, or from another host instead. `pullAgain` skips an image that
    /// isn't recorded here.
    func recordRegistryOrigin(_ image: StoredImage, as name: ContainerImageName) {
        unlink(originSymlinkPath(name))
        symlink(image.digest, originSymlinkPath(name))
    }

    /// Returns the path of a symlink whose target is the digest that the name had in its registry.
    package func originSymlinkPath(_ name: ContainerImageName) -> String {
        paths.imageMetadataFile(name) + ".fetched"
    }
}

extension StoredImage {
    /// The image's name in its familiar short form, for display.
    package var title: String { (try? ContainerImageName(parsing: name))?.shortName ?? name }
}
