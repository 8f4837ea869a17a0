// Orders on their way between a host and the domain's store, which every host has.
//
// Theory of operation
//
//     [ outline with its signature, certificate, seal ]     the first two are empty where no operator's key was at hand
//
//   The seal holds the whole signed order. A host that can open it follows and keeps that order, as if it had come in plain text.
//   Other hosts follow the outline (`WorkloadSpec.outline`), which is enough to place the workload and to open its ports.
//
//   So any reader can seal an order again for a host that has joined, or write it in plain text for one of an earlier release,
//   and the order stays the same. Readers compare the store with the keys that they know, and take turns by their names: mostly
//   the first one has mended it before the second one's turn.

import Identity
import Orders
import Primitives
import Workloads

package struct OrderSealing {
    /// The store's last value under a key, without its content.
    private struct Stored {
        /// The time of the value's order, or else of its outline.
        var issuedAt: WallTime?
        /// Nil for plain text.
        var hints: Set<[UInt8]>?
        var isReadable = true
        /// Verified.
        var outline: (version: UInt64, parts: [CBOR])?
    }

    package var earlier = EarlierHosts() { didSet { if earlier != oldValue { isOutdated = true } } }
    /// When `repairs` is due though nothing has changed.
    package private(set) var next: MonotonicTime?

    private let sealer: Sealer
    private var own: [ReaderKey] = []
    /// The operator's keys in `own` that the domain trusts.
    private var signers: [ReaderKey] = []
    private var readers = OrderReaders()
    private var trust: OrderTrust?
    private var stored: [String: Stored] = [:]
    private var records: [String: [UInt8]] = [:]
    /// When it is this host's turn to rewrite a key, and before when it doesn't do so again.
    private var turns: [String: MonotonicTime] = [:]
    private var pauses: [String: MonotonicTime] = [:]
    /// Keys that may need a repair; all of them while it is outdated.
    private var doubts: Set<String> = []
    private var isOutdated = false

    /// - Parameter seed: 32 random bytes.
    package init(seed: [UInt8]) { sealer = Sealer(seed: seed) }

    /// Nil for keys of anything but a workload's order, or former order.
    package static func workload(of key: String) -> WorkloadName? {
        let parts = key.dropping(prefix: PlacementOrder.formerPrefix).split(separator: "/")
        guard parts.count == 3, parts[0] == PlacementOrder.keyPrefix + "run" else { return nil }
        return try? WorkloadName(namespace: String(parts[1]), name: String(parts[2]))
    }

    /// All of the store is about to be read.
    package mutating func enterStore() {
        stored = [:]
        records = [:]
        turns = [:]
    }

    // MARK: Readers

    package func mayRead(_ name: WorkloadName) -> Bool { own.contains { $0.certificate.covers(name) } }

    /// Changes whenever the readers of something do.
    package var readerKeys: Set<Certificate> { Set(readers.readers.values.map(\.certificate)) }

    /// Takes this host's keys, the issuer's first, and the trust of this moment.
    package mutating func use(_ keys: [ReaderKey], _ trust: OrderTrust, at now: WallTime) {
        let isNew = trust != self.trust
        let before = readers.readers
        readers.review(trust, isNew: isNew, at: now)
        if isNew || keys.map(\.certificate) != own.map(\.certificate) {
            own = keys
            self.trust = trust
            isOutdated = true
            signers = keys.filter { $0.signer != nil && trust.stands(by: $0.certificate, at: now) }
            for key in published {
                readers.hear(key.record, under: OrderReaders.key(of: key.certificate), trust, at: now)
            }
            for (key, entry) in stored {
                guard let outline = entry.outline, trust.hasEnded(keyOf: CBOR.array(outline.parts).encoded())
                else { continue }
                stored[key]?.outline = nil
            }
        }
        if readers.readers != before { isOutdated = true }
    }

    /// A host that may run everything needs no second record.
    private var published: [ReaderKey] {
        own.first?.certificate.contents.names.contains(.everything) == true ? [own[0]] : own
    }

    package mutating func hear(record bytes: [UInt8], under key: String, at now: WallTime) {
        if own.contains(where: { OrderReaders.key(of: $0.certificate) == key }) { records[key] = bytes }
        if let trust { readers.hear(bytes, under: key, trust, at: now) }
        isOutdated = true
    }

    /// This host's records that the store lacks.
    package mutating func takeRecords() -> [(key: String, value: [UInt8])] {
        published.compactMap { own in
            let key = OrderReaders.key(of: own.certificate)
            return records.updateValue(own.record, forKey: key) == own.record ? nil : (key, own.record)
        }
    }

    /// Seals content for the keys that may read a workload's orders.
    func seal(_ content: [UInt8], about name: WorkloadName?) -> [UInt8] {
        sealer.seal(content, for: readers.of(name).map(\.key))
    }

    func open(_ seal: [UInt8]) -> [UInt8]? { own.lazy.compactMap { $0.seal.open(seal) }.first }

    // MARK: Orders

    /// The store's value, as this host is to judge it: the order in its seal, or else the value itself.
    ///
    /// - Returns: nil where it has neither a seal for this host nor an outline.
    package mutating func open(_ value: [UInt8], under key: String) -> [UInt8]? {
        doubt(key)
        guard let fields = try? CBORFields(array: CBOR(canonical: value)), let seal = fields[2]?.asBytes
        else {
            stored[key] = PlacementOrder(accepted: value).flatMap { order in
                order.spec?.isOutline == false ? Stored(issuedAt: order.issuedAt) : nil
            }
            return value
        }
        let bytes = open(seal)
        let order = bytes.flatMap { PlacementOrder(accepted: $0) }
        let outline = try? trust?.read(value)
        var entry = Stored(
            issuedAt: (order ?? outline)?.issuedAt, hints: SealKey.hints(in: seal), isReadable: bytes != nil)
        if let outline, outline.key == (order ?? outline).key, outline.issuedAt == entry.issuedAt {
            entry.outline = (outline.version, Array(fields.elements[..<2]))
        }
        // An order of a later release is left to the hosts that understand it.
        stored[key] = bytes != nil && order == nil ? nil : entry
        return bytes ?? (fields[0] == .bytes([]) ? nil : value)
    }

    /// An order that this host holds, as the store is to have it.
    package mutating func seal(_ bytes: [UInt8], under key: String) -> [UInt8] {
        guard let order = PlacementOrder(accepted: bytes), let spec = order.spec, !spec.isOutline,
            !earlier.needPlainText(of: spec.workload)
        else { return bytes }
        var parts: [CBOR]?
        if let own = signer(of: order, bytes), let signer = own.signer {
            let outline = order.outline.signed(by: signer, certificate: own.certificate)
            parts = try? CBOR(canonical: outline).asArray
        } else {
            parts =
                storedOutline(of: order, under: order.key)
                ?? storedOutline(of: order, under: PlacementOrder.formerPrefix + order.key)
        }
        return CBOR.array((parts ?? [.bytes([]), .bytes([])]) + [.bytes(seal(bytes, about: spec.workload))])
            .encoded()
    }

    private func storedOutline(of order: PlacementOrder, under key: String) -> [CBOR]? {
        guard let entry = stored[key], entry.issuedAt == order.issuedAt, let outline = entry.outline,
            outline.version == order.version
        else { return nil }
        return outline.parts
    }

    /// Nobody vouches for the order of a removed host.
    private func signer(of order: PlacementOrder, _ bytes: [UInt8]) -> ReaderKey? {
        guard let name = order.spec?.workload, trust?.hasEnded(keyOf: bytes) == false else { return nil }
        return signers.first { $0.certificate.covers(name) && order.issuedAt < $0.certificate.notAfter }
    }

    // MARK: Repairs

    /// Call it when this host holds another order under a key.
    package mutating func doubt(_ key: String) { doubts.insert(key) }

    /// The keys whose orders this host is to write again now.
    ///
    /// - Parameters:
    ///   - held: the order that this host has under a key.
    ///   - precedes: whether a host lives, and its turn comes before this one's.
    package mutating func repairs(
        held: (String) -> [UInt8]?, precedes: (String) -> Bool, at now: MonotonicTime
    ) -> [String] {
        guard isOutdated || !doubts.isEmpty || next.map({ $0 <= now }) == true else { return [] }
        var (due, waiting): ([String], [String: MonotonicTime]) = ([], [:])
        pauses = pauses.filter { $0.value > now }
        for key in doubts.union(isOutdated ? Array(stored.keys) : Array(turns.keys)) {
            guard let entry = stored[key], let name = OrderSealing.workload(of: key), mayRead(name),
                needsRepair(entry, of: name, held(key))
            else { continue }
            let before = readers.of(name).count { reader in
                guard case .host(let host)? = reader.certificate.subject else { return false }
                return entry.hints?.contains(reader.hint) != false && precedes(host)
            }
            let turn =
                turns[key] ?? max(now + Limits.sealTurnDuration * UInt64(min(before, 10)), pauses[key] ?? now)
            if turn <= now {
                due.append(key)
                pauses[key] = now + Limits.sealPauseDuration
            }
            waiting[key] = turn <= now ? pauses[key] : turn
        }
        (turns, next, doubts, isOutdated) = (waiting, waiting.values.min(), [], false)
        return due.sorted()
    }

    private func needsRepair(_ entry: Stored, of name: WorkloadName, _ held: [UInt8]?) -> Bool {
        var isWrong = !earlier.keepPlainText(of: name)
        if let hints = entry.hints {
            isWrong =
                !entry.isReadable || earlier.needPlainText(of: name)
                || readers.of(name).contains { !hints.contains($0.hint) }
        }
        // `OrderDisputes` chooses between two different orders.
        guard isWrong || entry.hints != nil && entry.outline == nil, let held,
            let order = PlacementOrder(accepted: held), order.spec?.isOutline == false,
            entry.issuedAt ?? order.issuedAt == order.issuedAt
        else { return false }
        return isWrong || signer(of: order, held) != nil
    }
}

extension Limits {
    /// The interval between the turns of two hosts.
    static let sealTurnDuration = MonotonicTime.Duration.milliseconds(300)
    /// The pause between two repairs of one key by one host, where hosts don't know the same.
    static let sealPauseDuration = MonotonicTime.Duration.seconds(1)
}
