// The data from which each instance of a workload gets an address and a DNS name of its own.

import Identity
import Primitives

/// The values from which one instance's address is computed. Every sidecar hashes these values with the workload's name, and so
/// computes the same address.
package struct InstanceAddressHashInput: Hashable, Comparable, Sendable {
    /// The instance's number, counted from 1, or the host's name if the workload runs on each host. A replacement for the
    /// instance has the same label.
    package let label: String
    /// The salt of the address hash, which `mesh apply` chooses so that addresses don't collide.
    package let salt: UInt16

    /// The maximum length of a label, so that `web.i--LABEL.mesh` is a valid DNS name.
    package static let labelBytesMaximum = 60

    package init(label: String, salt: UInt16) {
        self.label = String(label.prefix(InstanceAddressHashInput.labelBytesMaximum))
        self.salt = salt
    }

    package static func isValidLabel(_ text: some StringProtocol) -> Bool {
        (1...labelBytesMaximum).contains(text.utf8.count)
            && text.utf8.allSatisfy { (0x61...0x7A).contains($0) || (0x30...0x39).contains($0) || $0 == 0x2D }
    }

    package static func < (left: InstanceAddressHashInput, right: InstanceAddressHashInput) -> Bool {
        (left.label, left.salt) < (right.label, right.salt)
    }
}

/// An instance's addressing information. The runner passes it to the launcher, the launcher to the sidecar, and the sidecar to
/// its peers.
package struct InstanceAddressAndDNSInfo: Hashable, Sendable {
    package var tag: InstanceAddressHashInput
    /// The DNS names that resolve to a list of the workload's instances. Each entry holds the part of a name before its first
    /// dot. The entry `anyName` matches all names.
    package var listNames: [String]

    package static let anyName = "*"
    package static let listNamesMaximum = 16
    package static let variableName = "MESH_INSTANCE_ADDRESS"
    /// The name of the file in the instance's directory that holds this information. Launchers of earlier releases don't write
    /// the file, and their instances use the workload's address.
    package static let fileName = "address"

    package init(_ tag: InstanceAddressHashInput, listNames: [String] = []) {
        self.tag = tag
        self.listNames = Array(listNames.prefix(InstanceAddressAndDNSInfo.listNamesMaximum))
    }

    /// The text encoding: the instance's label, the hash salt and the entries of `listNames`, separated by spaces.
    package var encoded: [UInt8] {
        Array(([tag.label, "\(tag.salt)"] + listNames).joined(separator: " ").utf8)
    }

    package init?(parsing bytes: some Collection<UInt8>) {
        let words: [String] = bytes.prefix(2_048).split(separator: UInt8(ascii: " ")).map {
            String(decoding: $0, as: UTF8.self)
        }
        guard words.count >= 2, InstanceAddressHashInput.isValidLabel(words[0]), let salt = UInt16(words[1])
        else {
            return nil
        }
        self.init(InstanceAddressHashInput(label: words[0], salt: salt), listNames: Array(words.dropFirst(2)))
    }

    /// Returns whether the DNS name `name` resolves to a list of the workload's instances.
    package func resolvesToInstanceList(dnsName name: String) -> Bool {
        let first = String(name.prefix { $0 != "." })
        return listNames.contains { $0 == InstanceAddressAndDNSInfo.anyName || $0 == first }
    }
}

/// Whether a workload's instances share one address, or each gets its own.
package enum InstanceAddressingMode: Hashable, Sendable {
    /// All instances share the workload's address.
    case shared
    case own(salt: UInt16, listNames: [String])

    package var salt: UInt16? { if case .own(let salt, _) = self { salt } else { nil } }

    var item: CBOR {
        guard case .own(let salt, let listNames) = self else { return .bool(false) }
        return .array([.unsigned(UInt64(salt)), .texts(listNames)])
    }

    init(_ item: CBOR) throws(CBORError) {
        if item == .bool(false) {
            self = .shared
            return
        }
        let fields = try CBORFields(array: item, of: "instance addresses")
        self = .own(salt: try fields.integer(0), listNames: try fields.texts(1))
    }
}

extension WorkloadSpec {
    /// Returns the data that determines an instance's own address and DNS names, or nil if the instances share the workload's address.
    ///
    /// - Parameters:
    ///   - number: the instance's number, counted from 0.
    ///   - host: the host's name; nil outside a domain.
    package func instanceAddressInfo(forSlot number: UInt32, on host: String?) -> InstanceAddressAndDNSInfo? {
        guard case .own(let salt, let listNames)? = addressing else { return nil }
        let label: String = (placement.count == .eachHost ? host : nil) ?? "\(UInt64(number) + 1)"
        return InstanceAddressAndDNSInfo(
            InstanceAddressHashInput(label: label, salt: salt), listNames: listNames)
    }

    /// Returns whether the two specs differ in their instances' addresses, or in the DNS names that resolve to a list of the
    /// instances. Such a change needs a restart.
    package func hasDifferentInstanceAddresses(from other: WorkloadSpec) -> Bool {
        instanceAddressInfo(forSlot: 0, on: "host") != other.instanceAddressInfo(forSlot: 0, on: "host")
    }
}

extension PlacementSettings {
    /// The highest number of instances that these settings ask for; nil if each host runs one.
    package var maximumInstanceCount: UInt64? {
        guard case .number(let number) = count else { return nil }
        return max(number, range?.most ?? 0)
    }

    package var mayHaveSeveralInstances: Bool { maximumInstanceCount != 0 && maximumInstanceCount != 1 }
}
