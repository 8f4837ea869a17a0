// This host's copy of the domain's `SharedSiteCredentialRecord`s, one file per record. Several processes read and write the store.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package final class SiteCredentialStore {
    let paths: MeshPaths
    /// The store's directory. The path includes the domain's ID, so that a host that joins another domain doesn't reuse the keys.
    let directory: String
    private(set) var records: [String: SharedSiteCredentialRecord] = [:]
    private var files: [String: (stamp: [Int], record: SharedSiteCredentialRecord?)] = [:]

    package init(_ paths: MeshPaths) throws {
        self.paths = paths
        directory = try SiteCredentialStore.storeDirectoryPath(paths)
        reload()
    }

    static func storeDirectoryPath(_ paths: MeshPaths) throws -> String {
        paths.sitesDirectory + "/keys-"
            + (try StoredTrustState(paths)?.bundle.id.bytes.prefix(8).hex ?? "none")
    }

    /// Returns the inode, modification time and size of `path`, for change detection. Empty if the path doesn't exist.
    static func fileChangeStamp(at path: String) -> [Int] {
        var status = stat()
        guard stat(path, &status) == 0 else { return [] }
        return [
            Int(truncatingIfNeeded: status.st_ino), status.st_mtim.tv_sec, status.st_mtim.tv_nsec,
            status.st_size,
        ]
    }

    package subscript(kind: SharedSiteCredentialRecord.SiteRecordKind, name: String = "")
        -> SharedSiteCredentialRecord?
    {
        records[SharedSiteCredentialRecord.recordID(kind: kind, siteName: name)]
    }

    /// Returns the record of the last attempt to obtain a certificate for `name`, or nil if a certificate was obtained after that
    /// attempt.
    func lastUnsuccessfulCertificateAttempt(for name: String) -> SharedSiteCredentialRecord? {
        self[.attempt, name].flatMap { $0.rank > self[.certificate, name]?.rank ?? 0 ? $0 : nil }
    }

    /// A digest of the records that Caddy's config depends on.
    var digest: String {
        String(records.values.reduce(UInt64(0)) { $1.kind == .attempt ? $0 : $0 &+ $1.rank }, radix: 16)
    }

    /// A value that changes whenever this host creates an entry, such as an HTTPS certificate, that must be sent to the other hosts.
    var localChangeStamp: [Int] { SiteCredentialStore.fileChangeStamp(at: directory + "/changed") }

    func reload() {
        let known = files
        files = [:]
        for name in FileBytes.entryNames(inDirectory: directory) where name.hasSuffix(".record") {
            let stamp = SiteCredentialStore.fileChangeStamp(at: "\(directory)/\(name)")
            files[name] = known[name].flatMap { $0.stamp == stamp ? $0 : nil } ?? (stamp, readRecord(name))
        }
        records = Dictionary(files.values.compactMap(\.record).map { ($0.id, $0) }) {
            $0.rank > $1.rank ? $0 : $1
        }
    }

    private func readRecord(_ file: String) -> SharedSiteCredentialRecord? {
        (try? CBOR(canonical: try FileContent.read("\(directory)/\(file)", atMost: 1 << 20))).flatMap {
            SharedSiteCredentialRecord($0)
        }
    }

    /// Stores each record in `offered` whose `rank` (precedence) is higher than that of the stored record of the same kind and name.
    func mergeHigherRankedRecords(
        _ offered: [SharedSiteCredentialRecord], createdLocally areOwn: Bool = false
    ) throws {
        guard !offered.isEmpty else { return }
        try PrivateDirectory.createWithParents(directory, inStateDirectoryOf: paths)
        let lock = try OpenSnapshotFile(directory, O_RDONLY)
        flock(lock.descriptor, LOCK_EX)
        defer { flock(lock.descriptor, LOCK_UN) }
        for record in offered {
            let file = "\(record.kind.rawValue)-\(SHA256.hash(Array(record.name.utf8)).prefix(12).hex).record"
            guard record.rank > readRecord(file)?.rank ?? 0 else { continue }
            try KeyFiles.writeAtomically("\(directory)/\(file)", record.cbor.encoded())
            records[record.id] = record
        }
        if areOwn { try KeyFiles.writeAtomically(directory + "/changed", []) }
    }

    /// Stores records that this host has created. A record whose `rank` (precedence) is 0 gets a higher rank than all known
    /// records for its name, even if the hosts' clocks differ.
    package func addLocalRecords(_ made: [SharedSiteCredentialRecord]) throws {
        reload()
        let now = WallTime.current().milliseconds
        let stamped = made.map { record in
            var record = record
            record.host = ImageServerWorkload.localHostName(paths) ?? ""
            record.time = Int(now / 1_000)
            let rivals = [record.kind, .certificate, .attempt].compactMap { self[$0, record.name]?.rank }
            // The entry with the higher `rank` wins a conflict. Randomize the last digits, so that two hosts are unlikely to pick
            // the same rank.
            let rank = max(UInt64(clamping: now) * 1_000, rivals.max() ?? 0) + .random(in: 2..<1_000)
            if record.rank == 0 { record.rank = rank }
            return record
        }
        try mergeHigherRankedRecords(stamped, createdLocally: true)
    }
}
