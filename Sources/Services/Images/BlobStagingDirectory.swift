// Gives skopeo a staging directory, so that it never writes to the blobs that all images share.
//
// skopeo truncates a manifest and rewrites it in place. In the shared directory, another pull could read the partial manifest,
// and a kill or a full disk would damage an existing image. So each skopeo run has its own directory, with links to the layers
// that are already stored.

import Glibc
import HostSupport
import SystemIO
import Workloads

struct BlobStagingDirectory {
    let layout: String
    let paths: MeshPaths

    private var own: String { layout + "/blobs/sha256" }
    private var shared: String { paths.imageBlobsDirectory + "/sha256" }

    /// Runs `copy`, and moves its blobs to the shared directory. Layers are kept after a failure too, for the next attempt.
    func downloadThenMoveToSharedBlobs(_ copy: () throws(CommandError) -> Void) throws(CommandError) {
        for directory in [shared, layout + "/blobs", own] where mkdir(directory, 0o755) < 0 && errno != EEXIST
        {
            throw FileWriteErrors.unwritable(directory)
        }
        hardLinkLayersIntoSharedBlobs()
        for name in layerBlobNames(in: shared)
        where symlink("../../../../blobs/sha256/\(name)", "\(own)/\(name)") < 0 {
            throw FileWriteErrors.unwritable(own)
        }
        do {
            try copy()
        } catch {
            hardLinkLayersIntoSharedBlobs()
            throw error
        }
        for name in FileBytes.entryNames(inDirectory: own) {
            let path = "\(own)/\(name)"
            let isKnown = FileStatus(path, followsLink: false)?.isLink == true
            guard isKnown || DurableFileOperations.sync(path) && rename(path, "\(shared)/\(name)") == 0 else {
                throw FileWriteErrors.unwritable(shared)
            }
            // Unlink even after a successful rename(2). If another pull has already hard-linked this file to the destination,
            // rename(2) leaves both names.
            unlink(path)
        }
        guard rmdir(own) == 0, rmdir(layout + "/blobs") == 0 else { throw FileWriteErrors.unwritable(layout) }
        try symlinkLayoutToSharedBlobs()
    }

    func symlinkLayoutToSharedBlobs() throws(CommandError) {
        guard symlink("../../blobs", layout + "/blobs") == 0 else { throw FileWriteErrors.unwritable(layout) }
    }

    /// Hard-links downloaded layers into the shared directory, including layers from skopeo runs that were killed or are still
    /// running. That is safe because a layer's file gets its final name only when it is complete.
    private func hardLinkLayersIntoSharedBlobs() {
        // Skip entries with a dot in their name, such as unpacked file trees and converted OCI layouts. They aren't staging
        // directories.
        for copy in FileBytes.entryNames(inDirectory: paths.incomingImagesDirectory) where !copy.contains(".")
        {
            let directory = "\(paths.incomingImagesDirectory)/\(copy)/blobs/sha256"
            for name in layerBlobNames(in: directory) { link("\(directory)/\(name)", "\(shared)/\(name)") }
        }
    }

    /// Returns the names of the blobs in `directory` that are layers. A blob is left out if it could be an intact or damaged
    /// manifest, which means that it starts with `{`, whitespace or NUL.
    private func layerBlobNames(in directory: String) -> [String] {
        FileBytes.entryNames(inDirectory: directory).filter { name in
            let file = open("\(directory)/\(name)", O_RDONLY | O_CLOEXEC | O_NOFOLLOW)
            guard file >= 0 else { return false }
            defer { close(file) }
            var first: UInt8 = 0
            return read(file, &first, 1) == 1 && !"{ \t\r\n\0".utf8.contains(first)
        }
    }
}
