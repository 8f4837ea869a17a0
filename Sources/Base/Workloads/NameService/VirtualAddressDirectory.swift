// The virtual addresses of a domain's workloads and instances, as determined by their deployment orders.

import Identity
import Primitives

package struct VirtualAddressDirectory: Sendable {
    package struct AddressOwner: Hashable, Sendable, CustomStringConvertible {
        package let workload: WorkloadName
        /// The instance's number, or the name of its host. Nil if the address belongs to the workload as a whole.
        package let label: String?

        package var description: String { (label.map { "instance \($0) of " } ?? "") + "\(workload)" }
    }

    /// The number of salts to try when deriving a workload's instance addresses. With hundreds of instances, all of these salts
    /// may cause an address collision.
    private static let saltsMaximum: UInt16 = 256

    private let domain: TrustDomainID
    private let hosts: [String]
    /// The workloads and instances that own each address. The key is the address as it appears in the range 198.18.0.0/15
    /// (`VirtualAddressRange.original`).
    private var holders: [UInt32: [AddressOwner]] = [:]

    package init(domain: TrustDomainID, hosts: [String], specs: [WorkloadSpec]) {
        self.domain = domain
        self.hosts = hosts
        for spec in specs { add(spec) }
    }

    /// Adds the addresses of the spec's workload and its instances, replacing the workload's previous entries.
    package mutating func add(_ spec: WorkloadSpec) {
        let name: WorkloadName = spec.workload
        let own = AddressOwner(workload: name, label: nil)
        let address: UInt32 = VirtualAddressTable.preferredAddress(name, domain: domain)
        if holders[address]?.contains(own) == true {
            holders = holders.mapValues { $0.filter { $0.workload != name } }
        }
        holders[address, default: []].append(own)
        guard let salt = spec.addressing?.salt else { return }
        for (address, label) in computeInstanceAddresses(of: spec, salt: salt) {
            holders[address, default: []].append(AddressOwner(workload: name, label: label))
        }
    }

    private func computeInstanceAddresses(of spec: WorkloadSpec, salt: UInt16) -> [(
        address: UInt32, label: String
    )] {
        let labels: [String] =
            spec.placement.maximumInstanceCount.map { (0..<$0).map { "\($0 + 1)" } } ?? hosts
        return labels.map { label in
            let tag = InstanceAddressHashInput(label: label, salt: salt)
            return (
                VirtualAddressTable.preferredAddress(spec.workload, instance: tag, domain: domain), tag.label
            )
        }
    }

    /// Instance addresses are derived from a hash with a salt. Returns a salt that gives each of the workload's instances an
    /// unused address. Prefers the previous salt, `former`, because a new salt requires a restart. If every salt causes a
    /// collision, returns `former`, or 0 if `former` is nil.
    package func chooseInstanceAddressSalt(for spec: WorkloadSpec, preferring former: UInt16?) -> UInt16 {
        let own: UInt32 = VirtualAddressTable.preferredAddress(spec.workload, domain: domain)
        func isFree(_ salt: UInt16) -> Bool {
            var taken: Set<UInt32> = [own]
            return computeInstanceAddresses(of: spec, salt: salt).allSatisfy { address, _ in
                taken.insert(address).inserted
                    && (holders[address] ?? []).allSatisfy { $0.workload == spec.workload }
            }
        }
        if let former, isFree(former) { return former }
        return (0..<VirtualAddressDirectory.saltsMaximum).first(where: isFree) ?? former ?? 0
    }

    /// The address collisions that involve an instance. Each element names the instance and another owner of the same address.
    package var collisions: [(instance: AddressOwner, other: AddressOwner)] {
        holders.filter { $0.value.count > 1 }.sorted { $0.key < $1.key }.compactMap { _, all in
            guard let index = all.lastIndex(where: { $0.label != nil }) else { return nil }
            return (all[index], all[index == 0 ? 1 : 0])
        }
    }

    /// Returns the workloads and instances that own a virtual address. Only the address's last 16 bits are compared, so the
    /// lookup works for both /16 halves of every /15 range that the mesh uses.
    package func owners(of address: UInt32) -> [AddressOwner] {
        holders[VirtualAddressRange.original.first | address & 0xFFFF] ?? []
    }
}
