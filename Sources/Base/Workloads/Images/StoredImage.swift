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
    /// The digest of the image's registry index, and the index's platforms (see `ImageOrigin`). Both are empty if the image
    /// wasn't pulled from a registry, or was pulled by an earlier release.
    package var index = ""
    package var platforms: [String] = []

    package init(name: String, digest: String) {
        self.name = name
        self.digest = digest
    }

    /// The digest without its `sha256:` prefix, which names the image's directories.
    package var hash: String { String(digest.dropFirst("sha256:".count)) }

    /// The name of the directory with the image's files. The single-owner variant has a separate directory.
    package var treeName: String { hasOneOwner ? hash + ".one" : hash }
}

// MARK: - Encoding

extension StoredImage {
    private enum Key {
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
        /// Earlier releases ignore even keys from 64 on.
        static let index: UInt64 = 64
        static let platforms: UInt64 = 66
    }

    package func encoded() -> [UInt8] {
        var fields = VersionedFields()
        fields.known[Key.name] = .text(name)
        fields.known[Key.digest] = .text(digest)
        fields.known[Key.entrypoint] = .texts(entrypoint)
        fields.known[Key.command] = .texts(command)
        fields.known[Key.environment] = .texts(environment)
        fields.known[Key.user] = .text(user)
        fields.known[Key.directory] = .text(directory)
        fields.known[Key.volumes] = .texts(volumes)
        fields.known[Key.ports] = .texts(ports)
        fields.known[Key.stopSignal] = .text(stopSignal)
        fields.known[Key.healthCheck] = healthCheck.map(\.item)
        fields.known[Key.labels] = .texts(labels)
        fields.known[Key.architecture] = .text(architecture)
        fields.known[Key.bytes] = .unsigned(bytes)
        fields.known[Key.arrived] = .unsigned(arrived)
        fields.known[Key.hasOneOwner] = .bool(hasOneOwner)
        if !index.isEmpty {
            fields.known[Key.index] = .text(index)
            fields.known[Key.platforms] = .texts(platforms)
        }
        return fields.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(VersionedFields.DecodingFailure) {
        let fields = try VersionedFields(
            canonical: bytes, of: "image", keys: Key.name...Key.hasOneOwner,
            later: [Key.index, Key.platforms]
        ).known
        do throws(CBORError) {
            self.init(name: try fields.text(Key.name, "name"), digest: try fields.text(Key.digest, "digest"))
            // Validate the digest, because it becomes the name of a directory.
            guard ImageName.isDigest(digest) else { throw .unexpected(field: "digest") }
            entrypoint = try fields.texts(Key.entrypoint, "entrypoint")
            command = try fields.texts(Key.command, "command")
            environment = try fields.texts(Key.environment, "environment")
            user = try fields.text(Key.user, "user")
            directory = try fields.text(Key.directory, "folder")
            volumes = try fields.texts(Key.volumes, "volumes")
            ports = try fields.texts(Key.ports, "ports")
            stopSignal = try fields.text(Key.stopSignal, "stop signal")
            if let item = fields[Key.healthCheck] { healthCheck = try HealthCheck(item) }
            labels = try fields.texts(Key.labels, "labels")
            architecture = try fields.text(Key.architecture, "architecture")
            self.bytes = try fields.unsigned(Key.bytes, "bytes")
            arrived = try fields.unsigned(Key.arrived, "arrived")
            hasOneOwner = try fields.bool(Key.hasOneOwner, "owner")
            if fields.has(Key.index) {
                index = try fields.text(Key.index, "index")
                platforms = try fields.texts(Key.platforms, "platforms")
                guard ImageName.isDigest(index) else { throw .unexpected(field: "index") }
            }
            // Reject NUL bytes, which would truncate a C string.
            for text in entrypoint + command + environment + volumes + [user, directory]
            where text.utf8.contains(0) { throw .unexpected(field: "text") }
        } catch { throw .malformed(error) }
    }
}
