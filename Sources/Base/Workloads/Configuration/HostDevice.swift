// A host device that is passed to a workload, in the syntax of Docker's `--device`.

import Primitives

package enum HostDevice: Hashable, Sendable {
    /// A device file, or a directory of device files, such as `/dev/ttyUSB0:/dev/modem:rw`.
    case path(String, target: String, permissions: String)
    /// A device that a Container Device Interface (CDI) file describes, such as `nvidia.com/gpu=all`. The kind `gpu` matches any
    /// vendor.
    case described(kind: String, name: String)

    package init(parsing text: String) throws(ConfigurationError) {
        let refusal = ConfigurationError(
            "\"\(text)\" is not a valid device",
            fix: "write /dev/dri, /dev/ttyUSB0:/dev/modem, or a CDI name such as nvidia.com/gpu=all"
        )
        guard text.hasPrefix("/") else {
            let parts = text.split(separator: "=", omittingEmptySubsequences: false).map(String.init)
            guard parts.count == 2, parts[0] == "gpu" || parts[0].split(separator: "/").count == 2,
                parts.allSatisfy(HostDevice.isValidCDIName)
            else { throw refusal }
            self = .described(kind: parts[0], name: parts[1])
            return
        }
        var parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        func endsInPermissions(_ text: String) -> Bool {
            text.split(separator: ":", omittingEmptySubsequences: false).last?.allSatisfy("rwm".contains)
                == true
        }
        let permissions = endsInPermissions(text) ? parts.removeLast() : "rwm"
        // Split only at a colon that precedes an absolute path, because names in /dev/disk/by-path and /dev/serial/by-path
        // contain colons.
        let split = parts.indices.dropFirst().first { parts[$0].hasPrefix("/") } ?? parts.count
        let source = parts[..<split].joined(separator: ":")
        let target = parts[split...].joined(separator: ":")
        guard !permissions.isEmpty, !parts.contains(""),
            let path = try? ConfigurationGrammar.parseMountTarget(source),
            let place = try? ConfigurationGrammar.parseMountTarget(target.isEmpty ? source : target),
            !endsInPermissions(path), !endsInPermissions(place)
        else { throw refusal }
        self = .path(path, target: place, permissions: permissions)
    }

    private static func isValidCDIName(_ text: String) -> Bool {
        text.utf8.first.map(NetworkAddressSyntax.isAlphanumeric) == true && text.utf8.count <= 255
            && text.utf8.allSatisfy { NetworkAddressSyntax.isAlphanumeric($0) || "-_.:/".utf8.contains($0) }
    }

    package var spelling: String {
        guard case .path(let path, let target, let permissions) = self else { return hostDeviceName }
        return path + (target == path ? "" : ":" + target) + (permissions == "rwm" ? "" : ":" + permissions)
    }

    /// The device that a host must have: its path on the host, or its CDI name.
    package var hostDeviceName: String {
        switch self {
        case .path(let path, _, _): path
        case .described(let kind, let name): "\(kind)=\(name)"
        }
    }

    /// Returns whether a host path refers to hardware, which may be unplugged and is never created by mesh.
    package static func isHardwareDevicePath(_ path: String) -> Bool {
        path.hasPrefix("/dev/") && !path.hasPrefix("/dev/shm/")
    }
}

/// The changes to a container that a set of devices requires, according to their Container Device Interface (CDI) files. The
/// `mesh` command reads those files on behalf of the launcher and the runner.
package struct CDIContainerEdits: Hashable, Sendable {
    /// The hidden `mesh` subcommand that takes CDI names and outputs the encoded edits.
    package static let subcommand = "device-edits"

    package struct Mount: Hashable, Sendable {
        package let source: String
        package let target: String

        package init(_ source: String, at target: String) {
            self.source = source
            self.target = target
        }
    }

    package var nodes: [Mount] = []
    /// The read-only mounts of the driver's libraries and tools.
    package var readOnlyMounts: [Mount] = []
    package var writableMounts: [Mount] = []
    /// The symbolic links to create in the image. `source` is the path that a link points to.
    package var links: [Mount] = []
    /// The environment variables to set, each as `NAME=value`.
    package var environment: [String] = []
    /// The directories with driver libraries that the dynamic loader doesn't search by default.
    package var libraryDirectories: [String] = []
    package var groups: [UInt32] = []
    /// Descriptions of the edits in the CDI files that mesh doesn't carry out.
    package var notes: [String] = []
    /// Why the devices are unavailable on this host, and what to do about it; empty if they are available.
    package var failure = ""

    package init() {}

    package func encoded() -> [UInt8] {
        let places = [nodes, readOnlyMounts, writableMounts, links].map {
            $0.flatMap { [$0.source, $0.target] }
        }
        let lists = places + [environment, libraryDirectories, groups.map { "\($0)" }, notes, [failure]]
        return CBOR.array(lists.map { .texts($0) }).encoded()
    }

    package init?(canonical bytes: [UInt8]) {
        guard let fields = try? CBORFields(array: CBOR(canonical: bytes), atLeast: 9) else { return nil }
        func texts(_ index: UInt64) -> [String] { fields.arrayElementsSkippingInvalid(index, as: \.asText) }
        func decodeMounts(_ index: UInt64) -> [Mount] {
            let texts = texts(index)
            return stride(from: 1, to: texts.count, by: 2).map { Mount(texts[$0 - 1], at: texts[$0]) }
        }
        (nodes, readOnlyMounts, writableMounts, links) = (
            decodeMounts(0), decodeMounts(1), decodeMounts(2), decodeMounts(3)
        )
        (environment, libraryDirectories, groups) = (texts(4), texts(5), texts(6).compactMap { UInt32($0) })
        (notes, failure) = (texts(7), texts(8).joined())
    }
}

extension MeshPaths {
    /// The directories of CDI files. A device in a later directory overrides one of the same name in an earlier one.
    package var deviceDirectories: [String] { ["/etc/cdi", "/var/run/cdi", config + "/cdi"] }
}

extension WorkloadConfiguration {
    /// The devices of the workload and of its programs.
    package var devices: [HostDevice] { image.devices + programs.flatMap(\.image.devices) }
}
