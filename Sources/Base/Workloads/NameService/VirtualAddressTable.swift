// The table of virtual addresses by which one sidecar's workload sees its peers.
//
// Theory of operation
//
//   An identity's address is the range's first workload address (`VirtualAddressRange`) plus a keyed hash modulo 65,024. If that
//   address is taken, the identity gets the next free address. So an identity nearly always has the same address in every sidecar
//   and every run, though that isn't guaranteed. Within a run, no address is reassigned to a second identity. The table is
//   stored on disk, so that a replacement sidecar continues with it.
//
//   Each address has a counterpart with the same offset in the range's upper /16, the local half. The counterpart is the source
//   address of deliveries to services that listen only on 127.0.0.1.
//
//   The instances of one version (`web.v--2.mesh`) have their own address, assigned in the same way. So do the other instances of
//   the sidecar's own workload, because traffic to the workload's own address never leaves the program's network.
//
//   A single instance's address is the hash of its `InstanceAddressHashInput`, without probing for a free address. These entries aren't
//   stored on disk, because that instance's sidecar sends the tag again to a replacement sidecar.
//
//   On the veth datapath each entry also has an IPv6 address. 40 bits of the domain's id form a unique local /48 (RFC 4193), the
//   address ends with the same 16-bit offset, and the upper /49 is the local half.

import Identity
import Primitives

package struct VirtualAddressTable: Sendable {
    /// The number of assignable addresses: x.y.1.0 to x.y.254.255.
    package static let count: UInt32 = 65_024
    private static let firstOffset: UInt32 = 0x0100
    /// The distance between a peer's two virtual addresses: the usual one in the range's lower /16, and the one in its upper /16.
    static let localOffset: UInt32 = 0x0001_0000

    /// A dummy workload name. The table stores under this name the address that this sidecar's program uses to reach the other
    /// instances of the same workload.
    private static let siblings = try! WorkloadName(namespace: "mesh", name: "own-instances")

    package let domain: TrustDomainID
    package private(set) var range = VirtualAddressRange.original
    /// An alternative address range. An address in this range means the same as the address at the same offset in `range`.
    package var alias: VirtualAddressRange?
    private var first: UInt32 { range.first + VirtualAddressTable.firstOffset }
    /// This sidecar's workload. Nil if this instance has an address of its own, because the workload's address then leads to the
    /// other instances. Also nil in a table that was read from disk, until the sidecar sets it.
    package var own: WorkloadName?
    /// The addresses of workloads in other pools, which `encoded()` omits.
    package var foreign: ForeignAddressTable = ForeignAddressTable()
    private var addressOf: [WorkloadName: UInt32] = [:]
    private var workloadAt: [UInt32: WorkloadName] = [:]
    private var addressOfVersion: [WorkloadVersionKey: UInt32] = [:]
    private var versionAt: [UInt32: VersionPrefix] = [:]

    private var instanceAt: [UInt32: (workload: WorkloadName, tag: InstanceAddressHashInput)] = [:]
    /// The known instances of each workload, keyed by the values from which their addresses are hashed. `order` numbers the
    /// instances in the sequence in which they were first seen.
    private var instancesOf: [WorkloadName: [InstanceAddressHashInput: (address: UInt32, order: Int)]] = [:]
    /// The maximum number of entries for one workload's instances, so that no peer can fill the table.
    private static let instancesMaximum = 2_048

    private struct WorkloadVersionKey: Hashable {
        var workload: WorkloadName
        var version: VersionPrefix
    }

    /// Creates a table that holds only the address of the sidecar's own workload.
    package init(domain: TrustDomainID, own: WorkloadName, range: VirtualAddressRange = .original) {
        self.domain = domain
        self.range = range
        self.own = own
        _ = assignAddress(to: own)
    }

    /// Returns the address that results from hashing the name of `workload`, together with `instance` if that is given. A table
    /// assigns this address unless it is already taken. A sidecar's own workload always gets this address.
    package static func preferredAddress(
        _ workload: WorkloadName, instance: InstanceAddressHashInput? = nil, domain: TrustDomainID,
        in range: VirtualAddressRange = .original
    ) -> UInt32 {
        let name: String = workload.description + (instance.map { " \($0.label) \($0.salt)" } ?? "")
        let hash = BLAKE2b.hash(Array(name.utf8), key: domain.bytes, count: 16).prefix(8)
        let number = hash.reduce(UInt64(0)) { $0 << 8 | UInt64($1) }
        return range.first + firstOffset + UInt32(number % UInt64(count))
    }

    /// Returns the address of `workload`, assigning one if it has none. Returns nil if every address is taken.
    package mutating func assignAddress(to workload: WorkloadName) -> (address: UInt32, isNew: Bool)? {
        if let address = addressOf[workload] { return (address, false) }
        guard
            let address = nextFreeAddress(
                from: VirtualAddressTable.preferredAddress(workload, domain: domain, in: range))
        else {
            return nil
        }
        addressOf[workload] = address
        workloadAt[address] = workload
        return (address, true)
    }

    /// Assigns an address to a flow's peer. If the peer is another instance of the workload `own`, it gets a separate address,
    /// never the workload's own.
    package mutating func assignAddress(toPeer peer: PeerName) -> (address: UInt32, isNew: Bool)? {
        guard let local = peer.local else {
            return foreign.assignOffset(to: peer).map { (range.first + $0.offset, $0.isNew) }
        }
        return assignAddress(to: local == own ? VirtualAddressTable.siblings : local)
    }

    /// Returns the address for the instances of `workload` that have this version, assigning one if needed. Returns nil if every
    /// address is taken.
    package mutating func assignAddress(
        to workload: WorkloadName, version: VersionPrefix
    ) -> (address: UInt32, isNew: Bool)? {
        let name = WorkloadVersionKey(workload: workload, version: version)
        if let address = addressOfVersion[name] { return (address, false) }
        guard
            let address = nextFreeAddress(
                from: VirtualAddressTable.preferredAddress(workload, domain: domain, in: range))
        else {
            return nil
        }
        recordVersionAddress(address, for: name)
        return (address, true)
    }

    /// Returns the address of one instance, assigning it if needed. Returns nil if another entry has that address, or the
    /// workload has too many entries.
    package mutating func assignAddress(to workload: WorkloadName, instance tag: InstanceAddressHashInput)
        -> UInt32?
    {
        if let known = instancesOf[workload]?[tag] { return known.address }
        let address: UInt32 = VirtualAddressTable.preferredAddress(
            workload, instance: tag, domain: domain, in: range)
        guard !isTaken(address), instancesOf[workload]?.count ?? 0 < VirtualAddressTable.instancesMaximum
        else {
            return nil
        }
        instancesOf[workload, default: [:]][tag] = (address, instanceAt.count)
        instanceAt[address] = (workload, tag)
        return address
    }

    /// Returns the address hash input of the workload's instance with this label. If several match, returns the one added last.
    package func latestInstanceTag(of workload: WorkloadName, label: String) -> InstanceAddressHashInput? {
        instancesOf[workload]?.filter { $0.key.label == label }.max { $0.value.order < $1.value.order }?.key
    }

    package func instanceTag(at address: UInt32) -> InstanceAddressHashInput? {
        instanceEntry(at: address)?.tag
    }

    private func instanceEntry(at address: UInt32) -> (workload: WorkloadName, tag: InstanceAddressHashInput)?
    {
        instanceAt.isEmpty
            ? nil : instanceAt[address] ?? instanceAt[address &- VirtualAddressTable.localOffset]
    }

    private func isTaken(_ address: UInt32) -> Bool {
        workloadAt[address] != nil || instanceAt[address] != nil
    }

    /// Whether the table could give this address to a workload or an instance.
    package func isAssignable(_ address: UInt32) -> Bool { address &- first < VirtualAddressTable.count }

    private mutating func recordVersionAddress(_ address: UInt32, for name: WorkloadVersionKey) {
        addressOfVersion[name] = address
        workloadAt[address] = name.workload
        versionAt[address] = name.version
    }

    private func nextFreeAddress(from preferred: UInt32) -> UInt32? {
        guard workloadAt.count + instanceAt.count < VirtualAddressTable.count else { return nil }
        var offset = preferred - first
        while isTaken(first + offset) {
            offset = (offset + 1) % VirtualAddressTable.count
        }
        return first + offset
    }

    package func address(of workload: WorkloadName) -> UInt32? { addressOf[workload] }

    package func address(of peer: PeerName) -> UInt32? {
        guard let local = peer.local else { return foreign.offset(of: peer).map { range.first + $0 } }
        return addressOf[local]
    }

    /// Returns the workload version that `address` leads to, or nil if the address isn't assigned to a specific version.
    package func version(at address: UInt32) -> VersionPrefix? {
        versionAt[address] ?? versionAt[address &- VirtualAddressTable.localOffset]
    }

    /// Returns the workload of any pool that has `address` as its address, in either the lower or the upper /16.
    package func peer(at address: UInt32) -> PeerName? {
        workload(at: address).map { PeerName($0) }
            ?? foreign.name(atOffset: (address &- range.first) & ~VirtualAddressTable.localOffset)
    }

    /// Returns the workload of this domain that has `address` as its address, in either the lower or the upper /16.
    package func workload(at address: UInt32) -> WorkloadName? {
        let found = workloadAt[address] ?? workloadAt[address &- VirtualAddressTable.localOffset]
        return found == VirtualAddressTable.siblings
            ? own ?? found : found ?? instanceEntry(at: address)?.workload
    }

    package static func sourceAddressForLoopbackDelivery(from address: UInt32) -> UInt32 {
        address + localOffset
    }
    package static func isLoopbackSourceAddress(_ address: UInt32) -> Bool { address & networkBit != 0 }

    // MARK: IPv6

    /// Returns the IPv6 counterpart of a virtual IPv4 address from either half of the range.
    package static func ipv6Address(for address: UInt32, domain: TrustDomainID) -> IPAddress {
        let half: UInt64 = address & networkBit == 0 ? 0 : localBit
        return IPAddress(high: ipv6Prefix(of: domain) | half, low: UInt64(address & 0xFFFF))
    }

    /// Converts one of this domain's virtual IPv6 addresses to its IPv4 equivalent. Returns nil for any other IPv6 address. An
    /// IPv4 address in `alias` is translated into `range`, and any other IPv4 address is returned unchanged.
    package func ipv4Address(for address: IPAddress) -> UInt32? {
        if let number = address.v4 {
            return VirtualAddressRange(containing: number) == alias
                ? range.translateIntoThisRange(number) : number
        }
        let isOurs =
            address.high & ~VirtualAddressTable.localBit == VirtualAddressTable.ipv6Prefix(of: domain)
        guard isOurs, address.low <= 0xFFFF else { return nil }
        let half = address.high & VirtualAddressTable.localBit == 0 ? 0 : VirtualAddressTable.networkBit
        return range.first | half | UInt32(address.low)
    }

    /// Returns the domain's /48 prefix, as the upper 64 bits of an IPv6 address.
    private static func ipv6Prefix(of domain: TrustDomainID) -> UInt64 {
        domain.bytes.prefix(5).reduce(UInt64(0xFD)) { $0 << 8 | UInt64($1) } << 16
    }

    /// The bit that is set in the upper half (/49) of the domain's IPv6 prefix. That half holds the source addresses for services
    /// that listen only on loopback.
    private static let localBit: UInt64 = 0x8000
    /// The bit that is set in the upper half (/16) of the IPv4 range. That half holds the source addresses for services that
    /// listen only on 127.0.0.1.
    private static let networkBit: UInt32 = 0x0001_0000

    // MARK: Persistence

    package func encoded() -> [UInt8] {
        func encodeRows(areVersions: Bool) -> [CBOR] {
            workloadAt.sorted { $0.key < $1.key }.filter { (versionAt[$0.key] != nil) == areVersions }.map {
                let version = versionAt[$0.key].map { [CBOR.text($0.label)] } ?? []
                return .array(
                    [.unsigned(UInt64($0.key)), .text($0.value.namespace), .text($0.value.name)] + version)
            }
        }
        let versions = encodeRows(areVersions: true)
        return CBOR.array(
            [.bytes(domain.bytes), .array(encodeRows(areVersions: false))]
                + (versions.isEmpty ? [] : [.array(versions)])
        ).encoded()
    }

    /// Decodes the table that this instance's previous sidecar saved.
    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "addresses", atMost: 3)
        domain = try fields.bytes(0, as: TrustDomainID.init)
        let rows = try fields.array(1)
        if let number = try? CBORFields(array: rows.first).unsigned(0) {
            range = VirtualAddressRange(containing: UInt32(truncatingIfNeeded: number))
        }
        for row in rows {
            let (address, workload, version) = try decodeRow(row)
            guard version == nil, addressOf[workload] == nil, workloadAt[address] == nil else {
                throw .unexpected(field: "addresses")
            }
            addressOf[workload] = address
            workloadAt[address] = workload
        }
        for row in fields[2]?.asArray ?? [] {
            let (address, workload, version) = try decodeRow(row)
            guard let version, workloadAt[address] == nil else { throw .unexpected(field: "addresses") }
            recordVersionAddress(address, for: WorkloadVersionKey(workload: workload, version: version))
        }
    }

    private func decodeRow(
        _ row: CBOR
    ) throws(CBORError) -> (address: UInt32, workload: WorkloadName, version: VersionPrefix?) {
        let fields = try CBORFields(array: row, of: "addresses", atMost: 4)
        let address: UInt32 = try fields.integer(0)
        let workload = try fields.workloadName(1)
        try fields.require(
            address &- (range.first + VirtualAddressTable.firstOffset) < VirtualAddressTable.count)
        guard fields.has(3) else { return (address, workload, nil) }
        let version = try fields.text(3) { VersionPrefix($0) }
        try fields.require(fields[3] == .text(version.label))
        return (address, workload, version)
    }
}
