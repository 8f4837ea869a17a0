// The settings for the data in a workload's mounts. These settings aren't part of the spec's version, so changing them normally
// doesn't restart the workload.

import Primitives

package struct VolumeDataSettings: Hashable, Sendable {
    /// The mounts that aren't treated as the workload's data, each identified by its target or its source.
    package struct NonDataMountLists: Hashable, Sendable {
        package var scratch: [String] = []
        package var shared: [String] = []
        package var local: [String] = []

        package init() {}

        /// The entries of all three lists, each paired with its list's storage role: `scratch`, `shared` or `local`.
        package var entries: [(text: String, role: Mount.StorageRole)] {
            scratch.map { ($0, .scratch) } + shared.map { ($0, .shared) } + local.map { ($0, .local) }
        }

        package static func parseMountEntry(_ text: String) throws(ConfigurationError) -> String {
            guard !text.isEmpty else {
                throw ConfigurationError(
                    "an entry is empty", fix: "specify a mount's target path, such as /cache")
            }
            var entry: Substring = text[...]
            while entry.count > 1, entry.hasSuffix("/") { entry.removeLast() }
            return String(entry)
        }
    }

    /// The number of hosts that store the data, including the workload's own host. `isCopied` implies at least two, even if this is 1.
    package var copies: UInt64 = 1
    /// A counter that increases each time that the volumes move to another host. Set by `mesh`, never by a config file.
    package var epoch: UInt64 = 0
    package var backup: BackupSettings?
    /// Whether the service fails over to another host automatically when the host that stores its volumes is lost.
    package var takesOver = false
    /// Identifies the lease (an expiring permission to run) that automatic failover uses. Present since the first deployment that
    /// enabled `takesOver`. Set by `mesh`, never by a config file.
    package var leaseOrigin: TakeoverLeaseID?
    /// The machine id of the host that stores the volumes; 0 if unknown. A different machine that reuses that host's name isn't
    /// allowed to create a new volume.
    package var homeMachine: UInt64 = 0
    package var exceptions = NonDataMountLists()
    /// The maximum time for which the program is paused for a snapshot, in seconds.
    package var pauseSeconds: UInt64 = 1
    /// Whether the service's volumes are placed on a host and snapshotted separately from the rest of its project.
    package var isIndependent: Bool = false
    /// The name of the service's snapshot group. Services share their snapshots if they have the same namespace and group name,
    /// and their volumes are on the same host. Set by `mesh`, never by a config file.
    package var group: String = ""

    package var sync: VolumeSyncMode = .unset
    /// If an automatic takeover has chosen the home host for its synchronous copy, the session of that copy; otherwise 0. Set by
    /// `mesh`, never by a config file.
    package var takeoverSession: UInt64 = 0

    /// Whether the config requests a copy on another host, directly or through `takeover` or `sync`.
    package var isCopied: Bool { copies > 1 || takesOver || sync.isEnabled }

    /// Whether the config requests copies or backups.
    package var isProtected: Bool { isCopied || backup != nil }

    /// The ID of the lease (an expiring permission to run) that automatic failover uses; nil if the service runs without one.
    package var lease: TakeoverLeaseID? { takesOver ? leaseOrigin : nil }

    package init() {}

    package static func parseCopyCount(_ text: String) throws(ConfigurationError) -> UInt64 {
        guard let number = UInt64(text), (1...Limits.volumeCopiesMaximum).contains(number) else {
            throw ConfigurationError(
                "copies \"\(text)\" isn't a number from 1 to \(Limits.volumeCopiesMaximum)",
                fix: "write 2 for one copy on another host")
        }
        return number
    }

    package static func parsePauseSeconds(_ text: String) throws(ConfigurationError) -> UInt64 {
        let seconds: UInt64 = try ConfigurationGrammar.parseDuration(text).milliseconds / 1_000
        guard (1...Limits.pauseSecondsMaximum).contains(seconds) else {
            throw ConfigurationError(
                "pause \"\(text)\" isn't between 1s and \(Limits.pauseSecondsMaximum)s",
                fix: "write 30s, for example")
        }
        return seconds
    }

    var item: CBOR {
        let syncing: [CBOR] =
            sync == .unset && takeoverSession == 0 ? [] : [.text(sync.rawValue), .unsigned(takeoverSession)]
        let grouping: [CBOR] =
            group.isEmpty && !isIndependent && syncing.isEmpty ? [] : [.text(group), .bool(isIndependent)]
        let pause: [CBOR] = pauseSeconds == 1 && grouping.isEmpty ? [] : [.unsigned(pauseSeconds)]
        let more: [CBOR] =
            homeMachine == 0 && exceptions == NonDataMountLists() && pause.isEmpty
            ? []
            : [
                .unsigned(homeMachine), .texts(exceptions.scratch), .texts(exceptions.shared),
                .texts(exceptions.local),
            ]
        let takeover: [CBOR] =
            takesOver || leaseOrigin != nil || !more.isEmpty
            ? [.bool(takesOver), leaseOrigin?.item ?? .null] : []
        let first: [CBOR] = [.unsigned(copies), .unsigned(epoch), backup?.item ?? .null]
        return .array(first + takeover + more + pause + grouping + syncing)
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "copies")
        copies = try fields.unsigned(0, in: 1...UInt64.max)
        epoch = try fields.unsigned(1)
        backup = fields[2].flatMap(BackupSettings.init)
        guard let origin = fields[4] else { return }
        takesOver = fields.isTrue(3)
        leaseOrigin = try? TakeoverLeaseID(origin)
        guard fields.has(8) else { return }
        homeMachine = try fields.unsigned(5)
        exceptions.scratch = try fields.texts(6)
        exceptions.shared = try fields.texts(7)
        exceptions.local = try fields.texts(8)
        if fields.has(9) { pauseSeconds = try fields.unsigned(9, in: 1...Limits.pauseSecondsMaximum) }
        group = fields[10]?.asText ?? ""
        isIndependent = fields.isTrue(11)
        sync = VolumeSyncMode(rawValue: fields[12]?.asText ?? "") ?? .strict
        takeoverSession = fields[13]?.asUnsigned ?? 0
    }
}

/// Identifies the lease (an expiring permission to run) that a workload's automatic failover uses. Earlier workloads of the same
/// name had different IDs.
package struct TakeoverLeaseID: Hashable, Sendable {
    /// The host that stored the volumes when the failover lease was created. That host is the first to have a vote on the lease.
    package let host: String
    /// The time at which the lease was created, in milliseconds since 1970.
    package let time: UInt64

    package init(host: String, time: UInt64) {
        self.host = host
        self.time = time
    }

    package var item: CBOR { .array([.text(host), .unsigned(time)]) }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "lease")
        try self.init(host: fields.text(0), time: fields.unsigned(1))
    }
}

extension Limits {
    package static let volumeCopiesMaximum: UInt64 = 5
    package static let pauseSecondsMaximum: UInt64 = 600
}
