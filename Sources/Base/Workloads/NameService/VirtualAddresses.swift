// Virtual addresses: how one sidecar's workload sees its peers.
//
// Theory of operation
//
//   An identity gets the first workload's address of the range (`MeshRange`) plus a keyed hash modulo 65,024, and
//   the next free address where that one is taken: nearly always the same one in every sidecar and every run, though
//   nothing depends on it. Its local half is the same offset in the range's upper /16, the source of deliveries
//   to services that listen on 127.0.0.1 only. Within a run no address goes to a second identity; the
//   table is kept on disk, so that a replaced sidecar goes on with it.
//
//   The instances of one version (`web.v--2.mesh`) have an address of their own, found in the same way.
//   So have other instances of one's own workload, since the own address never leaves the program's network.
//
//   A single instance's address is the hash of its tag, and is never probed for. Its sidecar states the tag again to a replaced
//   sidecar, so these rows aren't kept on disk.
//
//   On the veth datapath each also has an IPv6 address: 40 bits of the domain's id make a unique local
//   /48 (RFC 4193), the same 16 bits of offset end it, and the upper /49 is the local half.

import Identity
import Primitives

package struct VirtualAddresses: Sendable {
    /// x.y.1.0 to x.y.254.255
    package static let count: UInt32 = 65_024
    private static let firstOffset: UInt32 = 0x0100
    /// From the lower /16 to the upper one.
    static let localOffset: UInt32 = 0x0001_0000

    /// The row of other instances of one's own workload.
    private static let siblings = try! WorkloadName(namespace: "mesh", name: "own-instances")

    package let domain: TrustDomainID
    package private(set) var range = MeshRange.original
    /// Addresses of this range stand for their twins in `range`.
    package var alias: MeshRange?
    private var first: UInt32 { range.first + VirtualAddresses.firstOffset }
    /// Nil in a table that was read from the disk, until its sidecar takes it over.
    package var own: WorkloadName?
    private var addressOf: [WorkloadName: UInt32] = [:]
    private var workloadAt: [UInt32: WorkloadName] = [:]
    private var addressOfVersion: [VersionName: UInt32] = [:]
    private var versionAt: [UInt32: VersionPrefix] = [:]

    private var instanceAt: [UInt32: (workload: WorkloadName, tag: InstanceTag)] = [:]
    /// In the order in which they were first seen.
    private var instancesOf: [WorkloadName: [InstanceTag: (address: UInt32, order: Int)]] = [:]
    /// The most rows for one workload's instances, so that no peer fills the table.
    private static let instancesMaximum = 2_048

    private struct VersionName: Hashable {
        var workload: WorkloadName
        var version: VersionPrefix
    }

    /// A table that holds one's own address only.
    package init(domain: TrustDomainID, own: WorkloadName, range: MeshRange = .original) {
        self.domain = domain
        self.range = range
        self.own = own
        _ = assign(own)
    }

    /// Where the table would put `workload` if nothing else were in it: one's own address.
    package static func preferred(
        _ workload: WorkloadName, instance: InstanceTag? = nil, domain: TrustDomainID,
        in range: MeshRange = .original
    ) -> UInt32 {
        let name: String = workload.description + (instance.map { " \($0.label) \($0.salt)" } ?? "")
        let hash = BLAKE2b.hash(Array(name.utf8), key: domain.bytes, count: 16).prefix(8)
        let number = hash.reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        return range.first + firstOffset + UInt32(number % UInt64(count))
    }

    /// The address of `workload`, given now where it had none. Nil when every address is taken.
    package mutating func assign(_ workload: WorkloadName) -> (address: UInt32, isNew: Bool)? {
        if let address = addressOf[workload] { return (address, false) }
        guard let address = free(from: VirtualAddresses.preferred(workload, domain: domain, in: range)) else {
            return nil
        }
        addressOf[workload] = address
        workloadAt[address] = workload
        return (address, true)
    }

    /// Assigns an address to the other end of a flow, which is never at one's own address.
    package mutating func assign(peer: WorkloadName) -> (address: UInt32, isNew: Bool)? {
        assign(peer == own ? VirtualAddresses.siblings : peer)
    }

    /// The address of those instances of `workload` that have this version.
    package mutating func assign(
        _ workload: WorkloadName, version: VersionPrefix
    ) -> (address: UInt32, isNew: Bool)? {
        let name = VersionName(workload: workload, version: version)
        if let address = addressOfVersion[name] { return (address, false) }
        guard let address = free(from: VirtualAddresses.preferred(workload, domain: domain, in: range)) else {
            return nil
        }
        take(address, for: name)
        return (address, true)
    }

    /// The address of one instance; nil where another row has that.
    package mutating func assign(_ workload: WorkloadName, instance tag: InstanceTag) -> UInt32? {
        if let known = instancesOf[workload]?[tag] { return known.address }
        let address: UInt32 = VirtualAddresses.preferred(workload, instance: tag, domain: domain, in: range)
        guard !isTaken(address), instancesOf[workload]?.count ?? 0 < VirtualAddresses.instancesMaximum else {
            return nil
        }
        instancesOf[workload, default: [:]][tag] = (address, instanceAt.count)
        instanceAt[address] = (workload, tag)
        return address
    }

    /// The tag with this label that was seen last for the first time.
    package func tag(of workload: WorkloadName, label: String) -> InstanceTag? {
        instancesOf[workload]?.filter { $0.key.label == label }.max { $0.value.order < $1.value.order }?.key
    }

    package func instance(at address: UInt32) -> InstanceTag? { instanceRow(at: address)?.tag }

    private func instanceRow(at address: UInt32) -> (workload: WorkloadName, tag: InstanceTag)? {
        instanceAt.isEmpty ? nil : instanceAt[address] ?? instanceAt[address &- VirtualAddresses.localOffset]
    }

    private func isTaken(_ address: UInt32) -> Bool {
        workloadAt[address] != nil || instanceAt[address] != nil
    }

    /// Whether the table could give this address to a workload or an instance.
    package func isOfWorkloads(_ address: UInt32) -> Bool { address &- first < VirtualAddresses.count }

    private mutating func take(_ address: UInt32, for name: VersionName) {
        addressOfVersion[name] = address
        workloadAt[address] = name.workload
        versionAt[address] = name.version
    }

    private func free(from preferred: UInt32) -> UInt32? {
        guard workloadAt.count + instanceAt.count < VirtualAddresses.count else { return nil }
        var offset = preferred - first
        while isTaken(first + offset) {
            offset = (offset + 1) % VirtualAddresses.count
        }
        return first + offset
    }

    package func address(of workload: WorkloadName) -> UInt32? { addressOf[workload] }

    /// Nil for the address of all of a workload's instances.
    package func version(at address: UInt32) -> VersionPrefix? {
        versionAt[address] ?? versionAt[address &- VirtualAddresses.localOffset]
    }

    /// The workload that has `address` as its address or local half.
    package func workload(at address: UInt32) -> WorkloadName? {
        let found = workloadAt[address] ?? workloadAt[address &- VirtualAddresses.localOffset]
        return found == VirtualAddresses.siblings ? own ?? found : found ?? instanceRow(at: address)?.workload
    }

    package static func localHalf(of address: UInt32) -> UInt32 { address + localOffset }
    package static func isLocalHalf(_ address: UInt32) -> Bool { address & networkBit != 0 }

    // MARK: IPv6

    /// The IPv6 twin of an address of either half.
    package static func v6(of address: UInt32, domain: TrustDomainID) -> IPAddress {
        let half: UInt64 = address & networkBit == 0 ? 0 : localBit
        return IPAddress(high: prefix(of: domain) | half, low: UInt64(address & 0xFFFF))
    }

    /// The IPv4 twin of an IPv6 address of this domain; an IPv4 address as it is, unless it is of the alias.
    package func v4(of address: IPAddress) -> UInt32? {
        if let number = address.v4 {
            return MeshRange(containing: number) == alias ? range.twin(of: number) : number
        }
        let isOurs = address.high & ~VirtualAddresses.localBit == VirtualAddresses.prefix(of: domain)
        guard isOurs, address.low <= 0xFFFF else { return nil }
        let half = address.high & VirtualAddresses.localBit == 0 ? 0 : VirtualAddresses.networkBit
        return range.first | half | UInt32(address.low)
    }

    /// The domain's /48, as the high half of an address.
    private static func prefix(of domain: TrustDomainID) -> UInt64 {
        domain.bytes.prefix(5).reduce(UInt64(0xFD)) { $0 << 8 | UInt64($1) } << 16
    }

    /// The bit that tells the upper /49 from the lower one.
    private static let localBit: UInt64 = 0x8000
    /// The bit that tells the upper /16 from the lower one.
    private static let networkBit: UInt32 = 0x0001_0000

    // MARK: On disk

    package func encoded() -> [UInt8] {
        func rows(areVersions: Bool) -> [CBOR] {
            workloadAt.sorted { $0.key < $1.key }.filter { (versionAt[$0.key] != nil) == areVersions }.map {
                let version = versionAt[$0.key].map { [CBOR.text($0.label)] } ?? []
                return .array(
                    [.unsigned(UInt64($0.key)), .text($0.value.namespace), .text($0.value.name)] + version)
            }
        }
        let versions = rows(areVersions: true)
        return CBOR.array(
            [.bytes(domain.bytes), .array(rows(areVersions: false))]
                + (versions.isEmpty ? [] : [.array(versions)])
        ).encoded()
    }

    /// The table that an earlier incarnation of this sidecar wrote.
    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "addresses", atMost: 3)
        domain = try fields.bytes(0, as: TrustDomainID.init)
        let rows = try fields.array(1)
        if let number = try? CBORFields(array: rows.first).unsigned(0) {
            range = MeshRange(containing: UInt32(truncatingIfNeeded: number))
        }
        for row in rows {
            let (address, workload, version) = try read(row)
            guard version == nil, addressOf[workload] == nil, workloadAt[address] == nil else {
                throw .unexpected(field: "addresses")
            }
            addressOf[workload] = address
            workloadAt[address] = workload
        }
        for row in fields[2]?.asArray ?? [] {
            let (address, workload, version) = try read(row)
            guard let version, workloadAt[address] == nil else { throw .unexpected(field: "addresses") }
            take(address, for: VersionName(workload: workload, version: version))
        }
    }

    private func read(
        _ row: CBOR
    ) throws(CBORError) -> (address: UInt32, workload: WorkloadName, version: VersionPrefix?) {
        let fields = try CBORFields(array: row, of: "addresses", atMost: 4)
        let address: UInt32 = try fields.integer(0)
        let workload = try fields.workload(1)
        try fields.require(address &- (range.first + VirtualAddresses.firstOffset) < VirtualAddresses.count)
        guard fields.has(3) else { return (address, workload, nil) }
        let version = try fields.text(3) { VersionPrefix($0) }
        try fields.require(fields[3] == .text(version.label))
        return (address, workload, version)
    }
}
