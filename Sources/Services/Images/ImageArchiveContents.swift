// The images in a file or directory that some tool has written, with the format detected from its content.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

package struct ImageArchiveContents {
    package struct Image {
        package let source: ImageSource
        /// The image's name according to the file, if it has one.
        package let name: ContainerImageName?
    }

    package private(set) var images: [Image] = []
    /// A colon-free path to the source: a symbolic link, or the file with the saved standard input. skopeo treats a colon in a
    /// path as a separator.
    private let link: String

    /// - Parameter path: `-` for standard input.
    package init(_ path: String, _ store: ImageStore) throws(CommandError) {
        try store.paths.makeImageDirectories()
        link = "\(store.paths.incomingImagesDirectory)/\(getpid()).saved"
        do throws(CommandError) {
            if path == "-" {
                try ImageArchiveContents.saveStandardInput(to: link)
            } else {
                try ImageArchiveContents.createSymlink(link, to: path)
            }
            let title = path == "-" ? "standard input" : path
            images = try findImages(sourceTitle: title)
            guard !images.isEmpty else {
                throw CommandError(
                    "\(title) contains no images", fix: "save the image again: docker save NAME >FILE")
            }
        } catch {
            unlink(link)
            throw error
        }
    }

    package func removeTemporaryLink() { unlink(link) }

    private static func createSymlink(_ link: String, to path: String) throws(CommandError) {
        guard let real = realpath(path, nil) else {
            throw CommandError("cannot read \(path): \(errorText(errno))", fix: "check the name")
        }
        defer { free(real) }
        unlink(link)
        guard symlink(real, link) == 0 else {
            throw CommandError("cannot create \(link): \(errorText(errno))", fix: "check its directory")
        }
    }

    private static func saveStandardInput(to path: String) throws(CommandError) {
        let file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        defer { if file >= 0 { Glibc.close(file) } }
        var buffer = [UInt8](repeating: 0, count: 1 << 20)
        while file >= 0, case let count = read(STDIN_FILENO, &buffer, buffer.count), count > 0 {
            guard FileBytes.write(Array(buffer[..<count]), to: file) else {
                throw FileWriteErrors.diskFull("standard input")
            }
        }
    }

    // MARK: Detecting the format

    private func findImages(sourceTitle title: String) throws(CommandError) -> [Image] {
        func source(_ location: String) -> ImageSource { ImageSource(reference: location, title: title) }
        guard let status = FileStatus(link), !status.isDirectory else {
            return try findImagesInDirectory(title)
        }
        let list = try ExternalToolResult.run(["tar", "-tf", link])
        let names = String(decoding: list.output, as: UTF8.self).split(separator: "\n").map(String.init)
        guard list.hasSucceeded, !names.isEmpty else {
            throw CommandError(
                "\(title) is not a tar file: \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: list.errorOutput))",
                fix: "specify the output of docker save, or a tar file of a root file system")
        }
        if let manifest = names.first(where: { ["manifest.json", "./manifest.json"].contains($0) }) {
            let entries = try extractJSONFile(manifest).list
            return entries.indices.map { index in
                let tag = entries[index]["RepoTags"].list.first?.text
                return Image(
                    source: source("docker-archive:\(link):@\(index)"),
                    name: tag.flatMap { try? ContainerImageName(parsing: $0) })
            }
        }
        if let index = names.first(where: { ["index.json", "./index.json"].contains($0) }) {
            return ImageArchiveContents.imagesInOCIIndex(
                try extractJSONFile(index), "oci-archive:\(link)", source)
        }
        let file = title.split(separator: "/").last.map(String.init) ?? title
        let stem = String(file.prefix { $0 != "." }).lowercased()
        return [Image(source: source("tarball:\(link)"), name: try? ContainerImageName(parsing: stem))]
    }

    private func findImagesInDirectory(_ title: String) throws(CommandError) -> [Image] {
        func source(_ location: String) -> ImageSource { ImageSource(reference: location, title: title) }
        if let bytes = try? FileContent.read(link + "/index.json", atMost: Limits.imageDocumentBytesMaximum) {
            return ImageArchiveContents.imagesInOCIIndex(JSON(parsing: bytes) ?? .null, "oci:\(link)", source)
        }
        if FileStatus(link + "/manifest.json") != nil, FileStatus(link + "/version") != nil {
            return [Image(source: source("dir:\(link)"), name: nil)]
        }
        throw CommandError(
            "\(title) is not an OCI layout",
            fix: "if it is a root file system: tar -C \(title) -c . | mesh image import - NAME")
    }

    private func extractJSONFile(_ name: String) throws(CommandError) -> JSON {
        JSON(parsing: try ExternalToolResult.run(["tar", "-xOf", link, name]).output) ?? .null
    }

    private static func imagesInOCIIndex(_ index: JSON, _ location: String, _ source: (String) -> ImageSource)
        -> [Image]
    {
        let manifests = index["manifests"].list
        return manifests.map { manifest in
            let notes = manifest["annotations"]
            let tag = notes["org.opencontainers.image.ref.name"].text
            let whole = notes["io.containerd.image.name"].text ?? tag.flatMap { $0.contains("/") ? $0 : nil }
            let behind = manifests.count > 1 ? tag.map { ":\($0)" } ?? "" : ""
            return Image(
                source: source(location + behind),
                name: whole.flatMap { try? ContainerImageName(parsing: $0) })
        }
    }
}
