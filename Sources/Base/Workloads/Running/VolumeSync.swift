// The state of synchronous copies that a host's runner and a project's volume server exchange through files.
//
// Theory of operation
//
//   The server writes a `VolumeSyncStatus` for each volume, which lists the copies that have every acknowledged sync. The runner
//   writes a `VolumeSyncPolicy`, which lists the copies that the voters of a lease may regard as in sync. A sync waits for the
//   copies in both lists.
//
//   Each side writes its own file before it reads the other's. So either the runner sees that a copy has left the status, and
//   doesn't propose the copy to the voters, or the server sees the copy in the policy, and keeps waiting.

import Primitives

/// The value of the config key `sync`.
package enum VolumeSyncMode: String, Hashable, Sendable {
    /// The key is absent. Earlier releases also write this value, because they ignore the key.
    case unset = ""
    /// Synchronous copies were turned off deliberately.
    case off = "false"
    /// Syncs continue without a copy once the project has been marked as not in sync.
    case on = "true"
    /// Syncs never return without a copy.
    case strict

    package var isEnabled: Bool { self == .on || self == .strict }

    package static func parse(_ text: String) throws(ConfigurationError) -> VolumeSyncMode {
        if text.lowercased() == "strict" { return .strict }
        guard let isOn = try? ConfigurationGrammar.parseBooleanValue(text, of: "sync") else {
            throw ConfigurationError("sync \"\(text)\" isn't valid", fix: "write true, strict or false")
        }
        return isOn ? .on : .off
    }
}

/// A host's copy, together with the session of the journal that the copy follows.
package struct SyncedCopy: Hashable, Sendable {
    package let host: String
    package let session: UInt64

    package init(host: String, session: UInt64) {
        self.host = host
        self.session = session
    }
}

package struct VolumeSyncStatus: Hashable, Sendable {
    /// The cases are ordered from best to worst.
    package enum Phase: String, CaseIterable, Sendable {
        /// No server is running, so no program uses the volume.
        case idle
        case inSync = "in-sync"
        case catchingUp = "catching-up"
        case alone
        case writesWait = "writes-wait"
        /// An earlier release has applied the project without the key.
        case dropped
        /// A sync on the home host's own disk has failed.
        case failed
    }

    package var phase: Phase
    /// When the phase began, in seconds since 1970.
    package var since: UInt64
    /// The copies that have every acknowledged sync. A copy whose host is away stays listed until the volume changes.
    package var copies: Set<SyncedCopy>

    package init(_ phase: Phase, since: UInt64, copies: Set<SyncedCopy> = []) {
        self.phase = phase
        self.since = since
        self.copies = copies
    }
}

/// The volumes of a project that have synchronous copies, and whose home is this host.
package struct VolumeSyncPolicy: Hashable, Sendable {
    package struct Entry: Hashable, Sendable {
        /// `unset` if an earlier release has dropped the key. Such an entry exists only to be reported.
        package var mode: VolumeSyncMode
        /// The copies from which the voters might allow an automatic takeover.
        package var vouched: Set<SyncedCopy>

        package init(_ mode: VolumeSyncMode, vouched: Set<SyncedCopy> = []) {
            self.mode = mode
            self.vouched = vouched
        }
    }

    /// The environment variable with the path of a file to which a launcher writes a byte if its volume server exits.
    package static let serverExitVariableName: String = "MESH_SERVER_EXIT_FILE"

    /// The entries by volume name, without the namespace.
    package var volumes: [String: Entry] = [:]

    package init() {}

    package func isEnabled(for volume: String) -> Bool { volumes[volume]?.mode.isEnabled == true }
}

/// The files of one project's volume server.
package struct VolumeServerPaths: Sendable {
    /// The hidden subcommand of `mesh` that runs the server. Its arguments are the directory of all volumes, and the project.
    package static let subcommand: String = "volume-server"
    package static let policySuffix: String = ".policy"

    package let volumesDirectory: String
    package let project: String

    package init(volumesDirectory: String, project: String) {
        self.volumesDirectory = volumesDirectory
        self.project = project
    }

    /// - Parameter volume: any volume of the project, as `NAMESPACE/NAME`.
    package init(of volume: String, _ paths: MeshPaths) {
        self.init(volumesDirectory: paths.volumesDirectory, project: String(volume.prefix { $0 != "/" }))
    }

    /// The directory that contains the project's volumes. The server mounts over it in a private mount namespace.
    package var servedDirectory: String { "\(volumesDirectory)/\(project)" }
    /// The directory of all servers' sockets and logs. It isn't in the runtime directory, which may be deleted while a server runs.
    package var serversDirectory: String { volumesDirectory + "/.servers" }
    package var socket: String { "\(serversDirectory)/\(project)" }
    /// The file that the running server has locked.
    package var lock: String { socket + ".lock" }
    package var log: String { socket + ".log" }
    package var policy: String { socket + VolumeServerPaths.policySuffix }

    /// - Parameter volume: the volume's name, with or without its namespace.
    package func status(of volume: String) -> String {
        "\(socket).\(VolumeServerPaths.shortName(of: volume)).status"
    }

    /// Returns a volume's name without its namespace.
    package static func shortName(of volume: String) -> String {
        String(volume.split(separator: "/").last ?? "")
    }
}

// MARK: - Encoding

extension Set<SyncedCopy> {
    package var item: CBOR {
        .array(
            sorted { ($0.host, $0.session) < ($1.host, $1.session) }.map {
                .array([.text($0.host), .unsigned($0.session)])
            })
    }

    /// The result is empty if the field is missing.
    package init(_ fields: CBORFields, _ key: UInt64) throws(CBORError) {
        self.init()
        for item in try fields.optionalArray(key, "copies") {
            let pair = try CBORFields(array: item, of: "copy")
            insert(try SyncedCopy(host: pair.text(0), session: pair.unsigned(1)))
        }
    }
}

extension VolumeSyncStatus {
    package var item: CBOR { .array([.text(phase.rawValue), .unsigned(since), copies.item]) }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "sync status", atLeast: 3)
        try self.init(
            Phase(rawValue: fields.text(0)) ?? .alone, since: fields.unsigned(1, below: 1 << 37),
            copies: Set(fields, 2))
    }

    /// Decodes the content of a status file. Returns nil if the file is missing or damaged.
    package init?(file bytes: [UInt8]?) {
        guard let bytes, let status = try? VolumeSyncStatus(CBOR(canonical: bytes)) else { return nil }
        self = status
    }
}

extension VolumeSyncPolicy {
    package func encoded() -> [UInt8] {
        CBOR.array([.textKeyedMap(volumes) { .array([.text($0.mode.rawValue), $0.vouched.item]) }]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        volumes = try CBORFields(array: CBOR(canonical: bytes), of: "sync policy").textKeyedMap(0, "volumes")
        {
            guard let fields = try? CBORFields(array: $0), let mode = try? fields.text(0),
                let vouched = try? Set<SyncedCopy>(fields, 1)
            else { return nil }
            return Entry(VolumeSyncMode(rawValue: mode) ?? .strict, vouched: vouched)
        }
    }
}
