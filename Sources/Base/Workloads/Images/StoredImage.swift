// An image's stored metadata: the digest under which its files are stored, and how its program starts. The fields are named after
// those of the image's OCI configuration.

import Primitives

package struct StoredImage: Hashable, Sendable {
    /// The full name: `docker.io/library/nginx:1.27`.
    package var name: String
    /// The digest of the image's manifest: `sha256:…`.
    package var digest: String
    package var entrypoint: [String] = []
    package var command: [String] = []
    package var environment: [String] = []
    /// The user that the program runs as: `www-data`, `33` or `33:33`; empty for root.
    package var user = ""
    package var directory = ""
    package var volumes: [String] = []
    /// The ports that the image exposes, such as `80/tcp`.
    package var ports: [String] = []
    package var stopSignal = ""
    package var healthCheck: HealthCheck?
    /// The image's labels, each as `NAME=value`.
    package var labels: [String] = []
    /// The CPU architecture in image notation, such as `amd64`.
    package var architecture = ""
    /// The total transfer size of the layers, in bytes.
    package var bytes: UInt64 = 0
    /// The time at which the image was stored on this host, in milliseconds since 1970.
    package var arrived: UInt64 = 0
    /// Whether all files belong to the user who fetched the image, since that user has no subordinate ids.
    package var hasOneOwner = false
    /// The digest of the image's registry index, and the index's platforms (see `MultiPlatformImageInfo`). Both are empty if the image
    /// wasn't pulled from a registry, or was pulled by an earlier release.
    package var index = ""
    package var platforms: [String] = []

    package init(name: String, digest: String) {
        self.name = name
        self.digest = digest
    }

    /// The digest without its `sha256:` prefix, which names the image's directories.
    package var hash: String { String(digest.dropFirst("sha256:".count)) }

    /// The name of the directory with the image's files. If all files belong to one user (`hasOneOwner`), the name ends in `.one`.
    package var treeName: String { hasOneOwner ? hash + ".one" : hash }
}

// MARK: - Encoding

extension StoredImage {
    private enum FieldKey {
        static let name: UInt64 = 2
        static let digest: UInt64 = 3
        static let entrypoint: UInt64 = 4
        static let command: UInt64 = 5
        static let environment: UInt64 = 6
        static let user: UInt64 = 7
        static let directory: UInt64 = 8
        static let volumes: UInt64 = 9
        static let ports: UInt64 = 10
        static let stopSignal: UInt64 = 11
        static let healthCheck: UInt64 = 12
        static let labels: UInt64 = 13
        static let architecture: UInt64 = 14
        static let bytes: UInt64 = 15
        static let arrived: UInt64 = 16
        static let hasOneOwner: UInt64 = 17
        /// These keys are even numbers of at least 64, because earlier releases ignore fields with such keys.
        static let index: UInt64 = 64
        static let platforms: UInt64 = 66
    }

    package func encoded() -> [UInt8] {
        var fields = VersionedCBORFields()
        fields.known[FieldKey.name] = .text(name)
        fields.known[FieldKey.digest] = .text(digest)
        fields.known[FieldKey.entrypoint] = .texts(entrypoint)
        fields.known[FieldKey.command] = .texts(command)
        fields.known[FieldKey.environment] = .texts(environment)
        fields.known[FieldKey.user] = .text(user)
        fields.known[FieldKey.directory] = .text(directory)
        fields.known[FieldKey.volumes] = .texts(volumes)
        fields.known[FieldKey.ports] = .texts(ports)
        fields.known[FieldKey.stopSignal] = .text(stopSignal)
        fields.known[FieldKey.healthCheck] = healthCheck.map(\.item)
        fields.known[FieldKey.labels] = .texts(labels)
        fields.known[FieldKey.architecture] = .text(architecture)
        fields.known[FieldKey.bytes] = .unsigned(bytes)
        fields.known[FieldKey.arrived] = .unsigned(arrived)
        fields.known[FieldKey.hasOneOwner] = .bool(hasOneOwner)
        if !index.isEmpty {
            fields.known[FieldKey.index] = .text(index)
            fields.known[FieldKey.platforms] = .texts(platforms)
        }
        return fields.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(VersionedCBORFields.DecodingFailure) {
        let fields = try VersionedCBORFields(
            canonical: bytes, of: "image", keys: FieldKey.name...FieldKey.hasOneOwner,
            later: [FieldKey.index, FieldKey.platforms]
        ).known
        do throws(CBORError) {
            self.init(
                name: try fields.text(FieldKey.name, "name"),
                digest: try fields.text(FieldKey.digest, "digest"))
            // Validate the digest, because it becomes the name of a directory.
            guard ContainerImageName.isDigest(digest) else { throw .unexpected(field: "digest") }
            entrypoint = try fields.texts(FieldKey.entrypoint, "entrypoint")
            command = try fields.texts(FieldKey.command, "command")
            environment = try fields.texts(FieldKey.environment, "environment")
            user = try fields.text(FieldKey.user, "user")
            directory = try fields.text(FieldKey.directory, "folder")
            volumes = try fields.texts(FieldKey.volumes, "volumes")
            ports = try fields.texts(FieldKey.ports, "ports")
            stopSignal = try fields.text(FieldKey.stopSignal, "stop signal")
            if let item = fields[FieldKey.healthCheck] { healthCheck = try HealthCheck(item) }
            labels = try fields.texts(FieldKey.labels, "labels")
            architecture = try fields.text(FieldKey.architecture, "architecture")
            self.bytes = try fields.unsigned(FieldKey.bytes, "bytes")
            arrived = try fields.unsigned(FieldKey.arrived, "arrived")
            hasOneOwner = try fields.bool(FieldKey.hasOneOwner, "owner")
            if fields.has(FieldKey.index) {
                index = try fields.text(FieldKey.index, "index")
                platforms = try fields.texts(FieldKey.platforms, "platforms")
                guard ContainerImageName.isDigest(index) else { throw .unexpected(field: "index") }
            }
            // Reject NUL bytes, which would truncate a C string.
            for text in entrypoint + command + environment + volumes + [user, directory]
            where text.utf8.contains(0) { throw .unexpected(field: "text") }
        } catch { throw .malformed(error) }
    }
}
