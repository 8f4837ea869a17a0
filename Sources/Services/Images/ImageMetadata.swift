// Parses an image's OCI or Docker JSON documents, and extracts what the launcher needs.

import HostSupport
import Primitives
import Workloads

package struct ImageMetadata {
    let digest: String
    let bytes: UInt64
    package let hasZstdLayers: Bool
    package let configuration: JSON

    /// Reads the image that has the tag `image` in an OCI layout.
    package init(in layout: String) throws(CommandError) {
        let index = try ImageMetadata.readJSON(layout + "/index.json")
        guard let digest = index["manifests"].list.first?["digest"].text, ContainerImageName.isDigest(digest)
        else {
            throw CommandError("\(layout) has no image", fix: "pull it again")
        }
        let manifest = try ImageMetadata.readJSON(ImageMetadata.blobPath(digest, in: layout))
        guard let config = manifest["config"]["digest"].text, ContainerImageName.isDigest(config) else {
            throw CommandError("the image \(digest) has no configuration", fix: "build it with another tool")
        }
        self.digest = digest
        configuration = try ImageMetadata.readJSON(ImageMetadata.blobPath(config, in: layout))
        bytes = manifest["layers"].list.reduce(0) { $0 + UInt64(max(0, $1["size"].integer ?? 0)) }
        hasZstdLayers = manifest["layers"].list.contains { $0["mediaType"].text?.hasSuffix("zstd") == true }
    }

    /// Returns the digests of all blobs that a layout's images need.
    package static func blobDigests(in layout: String) -> [String] {
        guard let index = try? readJSON(layout + "/index.json") else { return [] }
        return index["manifests"].list.compactMap { $0["digest"].text }.filter(ContainerImageName.isDigest)
            .flatMap {
                digest -> [String] in
                guard let manifest = try? readJSON(blobPath(digest, in: layout)) else { return [digest] }
                return [digest]
                    + ([manifest["config"]] + manifest["layers"].list).compactMap { $0["digest"].text }
            }
    }

    static func blobPath(_ digest: String, in layout: String) -> String {
        "\(layout)/blobs/sha256/\(digest.dropFirst("sha256:".count))"
    }

    private static func readJSON(_ path: String) throws(CommandError) -> JSON {
        guard let value = JSON(parsing: try FileContent.read(path, atMost: Limits.imageDocumentBytesMaximum))
        else {
            throw CommandError("\(path) is not valid JSON", fix: "pull the image again")
        }
        return value
    }

    // MARK: Contents

    /// The digests of the layers' uncompressed content, which don't depend on the compression.
    var layers: Set<String> { Set(configuration["rootfs"]["diff_ids"].list.compactMap(\.text)) }
    var architecture: String { configuration["architecture"].text ?? "" }
    var system: String { configuration["os"].text ?? "linux" }

    /// Returns the record that mesh stores for the image.
    ///
    /// - Parameter original: the image's configuration before it was converted to OCI, if it was converted.
    func makeStoredImage(named name: ContainerImageName, originalConfig original: JSON) -> StoredImage {
        var stored = StoredImage(name: name.fullName, digest: digest)
        let config = configuration["config"]
        func stringsWithoutNUL(_ value: JSON) -> [String] {
            value.list.compactMap(\.text).filter { !$0.utf8.contains(0) }
        }
        func keysWithoutNUL(_ value: JSON) -> [String] {
            if case .object(let members) = value {
                members.map(\.key).filter { !$0.utf8.contains(0) }
            } else {
                []
            }
        }
        stored.entrypoint = stringsWithoutNUL(config["Entrypoint"])
        stored.command = stringsWithoutNUL(config["Cmd"])
        stored.environment = stringsWithoutNUL(config["Env"]).filter {
            $0.contains("=") && !$0.hasPrefix("=")
        }
        stored.user = config["User"].text ?? ""
        stored.directory = config["WorkingDir"].text ?? ""
        stored.volumes = keysWithoutNUL(config["Volumes"])
        stored.ports = keysWithoutNUL(config["ExposedPorts"])
        stored.stopSignal = config["StopSignal"].text ?? ""
        if case .object(let members) = config["Labels"] {
            stored.labels = members.compactMap { member in member.value.text.map { "\(member.key)=\($0)" } }
        }
        stored.healthCheck =
            ImageMetadata.parseHealthCheck(config["Healthcheck"])
            ?? ImageMetadata.parseHealthCheck(original["config"]["Healthcheck"])
        stored.architecture = architecture
        stored.bytes = bytes
        return stored
    }

    /// Parses Docker's health check, whose times are in nanoseconds. Returns nil if there is none.
    static func parseHealthCheck(_ value: JSON) -> HealthCheck? {
        let words = value["Test"].list.compactMap(\.text)
        guard words.count > 1, words[0] == "CMD" || words[0] == "CMD-SHELL" else { return nil }
        let rest = Array(words.dropFirst())
        var check = HealthCheck(test: .command(words[0] == "CMD" ? rest : ["/bin/sh", "-c", rest[0]]))
        func duration(_ key: String) -> MonotonicTime.Duration? {
            value[key].integer.flatMap { $0 > 0 ? MonotonicTime.Duration(nanoseconds: UInt64($0)) : nil }
        }
        if let duration = duration("Interval") { check.interval = duration }
        if let duration = duration("Timeout") { check.timeout = duration }
        if let duration = duration("StartPeriod") { check.startPeriod = duration }
        if let duration = duration("StartInterval") { check.startInterval = duration }
        if let count = value["Retries"].integer, count > 0 { check.retries = UInt32(clamping: count) }
        // Don't restart unhealthy containers, because images are built for Docker, which only reports health.
        check.restarts = false
        return check
    }
}

extension Limits {
    /// The maximum size of an image's manifest or configuration.
    package static let imageDocumentBytesMaximum = 4 << 20
}
