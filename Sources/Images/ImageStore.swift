// The images of one user, on the disk: see `MeshPaths.imagesFolder`.
//
// Theory of operation
//
//   skopeo copies into a layout of its own below `coming` (`BlobStaging`). A layer that is here already isn't
//   sent again, also after a copy that broke off. umoci unpacks it beside that. Both are renamed to their places once
//   they are whole and on the disk, and only then is the name there. So nothing that is half done is ever found. Before
//   that, files of layers that other images have, too, become links to theirs (`TreeLinks`).
//
//   An image whose name goes to another one stays pinned by its digest, for as long as an order or its predecessor names it.
//
//   Each copy holds a shared lock. Whoever removes takes it alone, and else leaves the blobs for the next time.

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

    /// All that are here, by their names.
    package func images() -> [StoredImage] { images(in: paths.imageNamesFolder) }

    /// The paths that any image here declares as volumes.
    package var declaredTargets: [String] {
        (images() + images(in: paths.pinnedImagesFolder)).flatMap(\.volumes).compactMap {
            try? ConfigurationGrammar.volumeTarget($0)
        }
    }

    private func images(in folder: String) -> [StoredImage] {
        entries(of: folder).filter { !$0.contains(".") }.compactMap {
            let bytes = try? FileContent.read("\(folder)/\($0)", atMost: Limits.imageDocumentBytesMaximum)
            return bytes.flatMap { try? StoredImage(canonical: $0) }
        }.sorted { $0.title < $1.title }
    }

    package func image(_ name: ImageName) -> StoredImage? {
        images().first { $0.name == name.full && FileStatus(paths.imageTree($0)) != nil }
    }

    /// Also where its name leads to another one by now.
    package func image(_ name: ImageName, digest: String) -> StoredImage? {
        (images() + images(in: paths.pinnedImagesFolder)).first {
            $0.name == name.full && $0.digest == digest && FileStatus(paths.imageTree($0)) != nil
        }
    }

    // MARK: Bringing

    /// Brings an image here, by this name.
    ///
    /// - Parameter takesName: false: it is pinned, and the name goes on leading to the image that it has.
    package func bring(
        _ source: ImageSource, as name: ImageName, login: RegistryLogin? = nil, takesName: Bool = true
    ) throws(Complaint) -> StoredImage {
        // What the image says nothing of, its root above all, is readable by its users, whatever this one's habit is.
        umask(0o022)
        try paths.makeImageFolders()
        let lock = try lock(LOCK_SH)
        defer { close(lock) }
        let layout = "\(paths.comingImagesFolder)/\(getpid())-\(monotonicMilliseconds())"
        let (tree, loginFile) = (layout + ".tree", layout + ".login")
        defer {
            _ = try? InsideRun.removeTrees([
                layout, tree, loginFile, layout + ".gzip", tree + ".link",
            ])
        }
        try PrivateFolder.make(layout, in: paths)
        var source = source
        if let login {
            try login.write(for: name.registry, to: loginFile)
            source.loginFile = loginFile
        }
        let staging = BlobStaging(layout: layout, paths: paths)
        if source.domain == nil {
            try staging.receive { () throws(Complaint) in try source.copy(into: layout) }
        } else {
            // Blobs from other hosts are renamed into place, and their parts stay there to be resumed.
            try staging.linkShared()
            try source.copy(into: layout)
        }
        let document = try ImageDocument(in: layout)
        guard document.system == "linux", ImageProcessor.runs(document.architecture) else {
            throw Complaint(
                "\(source.title) is for \(document.system) on \(document.architecture), and this host is linux on "
                    + ImageProcessor.own,
                fix: "choose an image for \(ImageProcessor.own), or install qemu-user-static")
        }
        var stored = document.stored(as: name, original: source.originalConfiguration())
        stored.arrived = UInt64(WallClock.now()) * 1_000
        stored.hasOneOwner = try identities() == 1
        try unpack(layout, document, stored, by: tree)
        try keep(layout, at: "\(paths.imageLayoutsFolder)/\(stored.hash)")
        if takesName {
            try give(name, to: stored)
            if source.registry != nil { noteFetched(stored, as: name) }
        } else {
            try write(stored, to: paths.imageFile(name, pinned: stored.digest))
        }
        return stored
    }

    package func give(_ name: ImageName, to stored: StoredImage) throws(Complaint) {
        if let former = image(name), former.digest != stored.digest {
            try write(former, to: paths.imageFile(name, pinned: former.digest))
        }
        try write(stored, to: paths.imageFile(name))
        unlink(paths.imageFile(name, pinned: stored.digest))
    }

    /// No image is removed meanwhile.
    package func holding(_ body: () throws -> Void) throws {
        try paths.makeImageFolders()
        let lock = try lock(LOCK_SH)
        defer { close(lock) }
        try body()
    }

    /// How many ids the files of images may belong to.
    private func identities() throws(Complaint) -> Int {
        Int(String(decoding: try InsideRun.run([]).output, as: UTF8.self).filter(\.isNumber)) ?? 1
    }

    private func unpack(_ original: String, _ document: ImageDocument, _ image: StoredImage, by draft: String)
        throws(Complaint)
    {
        let place = paths.imageTree(image)
        guard FileStatus(place) == nil else { return }
        if image.hasOneOwner {
            Notices.send(
                "mesh: all files of \(image.title) will belong to you, since no ids are set aside for you; programs that "
                    + "become other users can't run. As root: "
                    + "usermod --add-subuids 100000-165535 --add-subgids 100000-165535 USER, and pull it again\n"
            )
        }
        var layout = original
        // Debian 12's umoci reads no zstd. The image keeps its own blobs, and with them its digest.
        if document.hasZstdLayers {
            layout += ".gzip"
            try ImageSource(place: "oci:\(original):image", title: image.title).copy(
                into: layout, options: ["--dest-compress-format", "gzip", "--dest-compress-level", "1"])
        }
        // The last step is taken inside, too: the image's own folder may be one that its owner can't write to.
        let script = """
            umoci raw unpack $4 --image "$1:image" "$2" >&2 || exit
            draft=$2 place=$3 mesh=$5; shift 5
            for other; do "$mesh" \(TreeLinks.verb) "$draft" "$other"; done
            sync -f "$draft" && exec mv -T -- "$draft" "$place"
            """
        let mesh = ProgramSearch.own("mesh") ?? "mesh"
        let run = try InsideRun.unpack(
            script,
            [layout, draft, place, image.hasOneOwner ? "--rootless" : "", mesh]
                + trees(sharing: document, image),
            into: paths.imagesFolder,
            makesDevices: true)
        guard !run.hasSucceeded, FileStatus(place) == nil else { return }
        if run.complaints.contains("umoci: not found") {
            throw Complaint(
                "images need umoci, which isn't installed", fix: "as root: apt install skopeo umoci")
        }
        _ = try? InsideRun.removeTrees([draft])
        let blobs = ImageDocument.blobs(in: layout).map { ImageDocument.blob($0, in: layout) }
        if InsideRun.lacksRoom(for: blobs, at: paths.imagesFolder) { throw WriteFailure.full(image.title) }
        throw Complaint(
            "\(image.title) can't be unpacked: \(ImageTrouble.lastWords(run.complaints))",
            fix: "pull it again, or check whether other images can be")
    }

    /// A few trees that together have all those layers of an image that are here already.
    private func trees(sharing document: ImageDocument, _ image: StoredImage) -> [String] {
        let others = (images() + images(in: paths.pinnedImagesFolder)).filter {
            $0.hasOneOwner == image.hasOneOwner && FileStatus(paths.imageTree($0)) != nil
        }.map { other in
            (other, (try? ImageDocument(in: "\(paths.imageLayoutsFolder)/\(other.hash)"))?.layers ?? [])
        }
        var (open, trees) = (document.layers, [String]())
        while let (best, layers) = others.max(by: {
            open.intersection($0.1).count < open.intersection($1.1).count
        }),
            !open.isDisjoint(with: layers)
        {
            trees.append(paths.imageTree(best))
            open.subtract(layers)
        }
        return trees
    }

    private func keep(_ layout: String, at place: String) throws(Complaint) {
        guard FileStatus(place) == nil else { return }
        // Another pull may be first, with the same blobs.
        guard ["index.json", "oci-layout"].allSatisfy({ Durable.sync("\(layout)/\($0)") }),
            Durable.rename(layout, to: place) || errno == EEXIST || errno == ENOTEMPTY
        else { throw WriteFailure.unwritable(place) }
    }

    private func write(_ image: StoredImage, to path: String) throws(Complaint) {
        let draft = "\(path).\(getpid())"
        do { try FileBytes.replace(path, with: image.encoded(), draft: draft) } catch {
            throw WriteFailure.unwritable(path, code: error.code)
        }
    }

    // MARK: Removing

    /// Takes the name away, and the files where no other name leads to them.
    package func remove(_ image: StoredImage) throws(Complaint) {
        let others = images().filter { $0.digest == image.digest && $0.name != image.name }
        if others.isEmpty, isRunning(image) {
            throw Complaint(
                "a workload runs \(image.title)", fix: "end that first: mesh status shows it")
        }
        guard let name = try? ImageName(parsing: image.name), unlink(paths.imageFile(name)) == 0 else {
            throw WriteFailure.unwritable(image.name)
        }
        unlink(originLink(name))
    }

    package func isRunning(_ image: StoredImage) -> Bool {
        let tree = open(paths.imageTree(image), O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if tree >= 0 { close(tree) } }
        return tree >= 0 && flock(tree, LOCK_EX | LOCK_NB) < 0
    }

    /// Removes what no name leads to any more, and nobody runs; while images come, the next time.
    package func clean() throws(Complaint) {
        guard FileStatus(paths.imagesFolder) != nil else { return }
        let lock = try lock(LOCK_EX | LOCK_NB)
        defer { if lock >= 0 { close(lock) } }
        guard lock >= 0 else { return }
        let known = images() + prunePinned()
        var over = entries(of: paths.comingImagesFolder).map { "\(paths.comingImagesFolder)/\($0)" }
        let trees = Set(known.map(paths.imageTree))
        for name in entries(of: paths.imageTreesFolder) {
            let place = "\(paths.imageTreesFolder)/\(name)"
            let tree = open(place, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
            if !trees.contains(place), tree < 0 || flock(tree, LOCK_EX | LOCK_NB) == 0 {
                over.append(setAside(place))
            }
            if tree >= 0 { close(tree) }
        }
        let hashes = Set(known.map(\.hash))
        var needed: Set<String> = []
        for hash in entries(of: paths.imageLayoutsFolder) {
            let layout = "\(paths.imageLayoutsFolder)/\(hash)"
            if hashes.contains(hash) {
                needed.formUnion(
                    ImageDocument.blobs(in: layout).map { String($0.dropFirst("sha256:".count)) })
            } else {
                over.append(setAside(layout))
            }
        }
        let blobs = paths.imageBlobsFolder + "/sha256"
        for blob in entries(of: blobs) where !needed.contains(blob) { unlink("\(blobs)/\(blob)") }
        guard !over.isEmpty else { return }
        _ = try InsideRun.removeTrees(over)
    }

    /// A removal may be interrupted, and the next pull would take the rest for the whole. The parent stays the same, since moving a
    /// directory needs the right to write to it.
    private func setAside(_ place: String) -> String {
        let aside = "\(FilePath.folder(of: place))/gone-\(UInt64.random(in: 0...(.max)))"
        return rename(place, aside) == 0 ? aside : place
    }

    /// - Returns: the pinned images that orders still name.
    private func prunePinned() -> [StoredImage] {
        let pinned = images(in: paths.pinnedImagesFolder)
        let ordered = pinned.isEmpty ? [] : StoredOrders.images(in: paths)
        return pinned.filter { image in
            guard let name = try? ImageName(parsing: image.name) else { return false }
            if ordered.contains(where: { $0[name] == image.digest }) { return true }
            unlink(paths.imageFile(name, pinned: image.digest))
            return false
        }
    }

    // MARK: The disk

    /// - Returns: -1 where somebody else has it and `kind` doesn't wait.
    private func lock(_ kind: Int32) throws(Complaint) -> Int32 {
        let path = paths.imagesFolder + "/lock"
        let file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw WriteFailure.unwritable(path) }
        if flock(file, kind) == 0 { return file }
        close(file)
        return -1
    }

    /// Without the note, an image is only fetched again by `--pull`.
    func noteFetched(_ image: StoredImage, as name: ImageName) {
        unlink(originLink(name))
        symlink(image.digest, originLink(name))
    }

    /// A link whose target is the digest that the name had in its registry.
    package func originLink(_ name: ImageName) -> String { paths.imageFile(name) + ".fetched" }
}

extension StoredImage {
    /// As people write it.
    package var title: String { (try? ImageName(parsing: name))?.familiar ?? name }
}
