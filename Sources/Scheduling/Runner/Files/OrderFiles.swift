// The orders of one scope on this host's disk: a file for each, named after its key.
//
// An order that starts something is on the disk before it is accepted. Others are followed at once, and written as soon as
// there is room: a full disk may be the reason for a stop.

import Glibc
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

struct OrderFiles {
    private let paths: MeshPaths
    private let scope: OrderScope
    /// By their keys.
    private var unsaved: [String: [UInt8]] = [:]
    /// When `retry` has something to do.
    private(set) var next: MonotonicTime?

    init(_ paths: MeshPaths, _ scope: OrderScope) {
        self.paths = paths
        self.scope = scope
    }

    func load() -> [(key: String, bytes: [UInt8])] {
        let directory = paths.ordersDirectory(scope)
        return FileBytes.names(in: directory).filter { !$0.hasSuffix(FileBytes.draftSuffix) }.compactMap {
            name in
            FileBytes.read("\(directory)/\(name)", limit: Limits.runnerFrameBytesMaximum, followsLink: false)
                .map {
                    (String(name.map { $0 == "+" ? "/" : $0 }), $0)
                }
        }
    }

    mutating func save(_ bytes: [UInt8], as key: String, isSynced: Bool = true) throws(RunnerFailure) {
        try makeOwnDirectory(paths.ordersDirectory(scope))
        try checked(FileBytes.update(paths.orderFile(key, scope), with: bytes, isDurable: isSynced))
        unsaved[key] = nil
    }

    mutating func saveSoon(_ bytes: [UInt8], as key: String, isSynced: Bool = true, at now: MonotonicTime) {
        do throws(RunnerFailure) { try save(bytes, as: key, isSynced: isSynced) } catch {
            unsaved[key] = bytes
            next = next ?? now + Limits.savingDuration
        }
    }

    mutating func remove(_ key: String) {
        unsaved[key] = nil
        if unlink(paths.orderFile(key, scope)) == 0 { Durable.syncName(paths.orderFile(key, scope)) }
    }

    mutating func retry(at now: MonotonicTime) {
        guard let due = next, due <= now else { return }
        next = nil
        for (key, bytes) in unsaved { saveSoon(bytes, as: key, at: now) }
    }
}

extension Limits {
    /// Between two tries to write an order.
    static let savingDuration = MonotonicTime.Duration.seconds(2)
}
