// The addresses of a domain's workloads and instances, as their orders determine them.

import Identity
import Primitives

package struct AddressBook: Sendable {
    package struct Holder: Hashable, Sendable, CustomStringConvertible {
        package let workload: WorkloadName
        /// Nil for the workload's own address.
        package let label: String?

        package var description: String { (label.map { "instance \($0) of " } ?? "") + "\(workload)" }
    }

    /// Salts that are tried. With hundreds of instances none may be free.
    private static let saltsMaximum: UInt16 = 256

    private let domain: TrustDomainID
    private let hosts: [String]
    /// By the addresses in the original range.
    private var holders: [UInt32: [Holder]] = [:]

    package init(domain: TrustDomainID, hosts: [String], specs: [WorkloadSpec]) {
        self.domain = domain
        self.hosts = hosts
        for spec in specs { add(spec) }
    }

    /// Replaces the instances of the spec's workload.
    package mutating func add(_ spec: WorkloadSpec) {
        let name: WorkloadName = spec.workload
        let own = Holder(workload: name, label: nil)
        let address: UInt32 = VirtualAddresses.preferred(name, domain: domain)
        if holders[address]?.contains(own) == true {
            holders = holders.mapValues { $0.filter { $0.workload != name } }
        }
        holders[address, default: []].append(own)
        guard let salt = spec.addressing?.salt else { return }
        for (address, label) in instances(of: spec, salt: salt) {
            holders[address, default: []].append(Holder(workload: name, label: label))
        }
    }

    private func instances(of spec: WorkloadSpec, salt: UInt16) -> [(address: UInt32, label: String)] {
        let labels: [String] = spec.placement.mostInstances.map { (0..<$0).map { "\($0 + 1)" } } ?? hosts
        return labels.map { label in
            let tag = InstanceTag(label: label, salt: salt)
            return (VirtualAddresses.preferred(spec.workload, instance: tag, domain: domain), tag.label)
        }
    }

    /// The first salt that gives each instance a free address. The former one is preferred, since another needs a restart.
    package func salt(for spec: WorkloadSpec, after former: UInt16?) -> UInt16 {
        let own: UInt32 = VirtualAddresses.preferred(spec.workload, domain: domain)
        func isFree(_ salt: UInt16) -> Bool {
            var taken: Set<UInt32> = [own]
            return instances(of: spec, salt: salt).allSatisfy { address, _ in
                taken.insert(address).inserted
                    && (holders[address] ?? []).allSatisfy { $0.workload == spec.workload }
            }
        }
        if let former, isFree(former) { return former }
        return (0..<AddressBook.saltsMaximum).first(where: isFree) ?? former ?? 0
    }

    /// Each instance whose address another holder has too.
    package var clashes: [(instance: Holder, other: Holder)] {
        holders.filter { $0.value.count > 1 }.sorted { $0.key < $1.key }.compactMap { _, all in
            guard let index = all.lastIndex(where: { $0.label != nil }) else { return nil }
            return (all[index], all[index == 0 ? 1 : 0])
        }
    }

    /// - Parameter address: of either half of a range.
    package func holders(at address: UInt32) -> [Holder] {
        holders[MeshRange.original.first | address & 0xFFFF] ?? []
    }
}
