// The facts by which one of a workload's instances has an address and a name of its own.

import Identity
import Primitives

/// Every sidecar hashes a tag with its workload's name, and so comes to the same address for it.
package struct InstanceTag: Hashable, Comparable, Sendable {
    /// The number of the instance's slot from 1 on, or its host's name. A successor has the same label.
    package let label: String
    /// `mesh apply` chooses a salt by which no two addresses are equal.
    package let salt: UInt16

    /// `web.i--LABEL.mesh` has to be a name of the DNS.
    package static let labelBytesMaximum = 60

    package init(label: String, salt: UInt16) {
        self.label = String(label.prefix(InstanceTag.labelBytesMaximum))
        self.salt = salt
    }

    package static func isLabel(_ text: some StringProtocol) -> Bool {
        (1...labelBytesMaximum).contains(text.utf8.count)
            && text.utf8.allSatisfy { (0x61...0x7A).contains($0) || (0x30...0x39).contains($0) || $0 == 0x2D }
    }

    package static func < (left: InstanceTag, right: InstanceTag) -> Bool {
        (left.label, left.salt) < (right.label, right.salt)
    }
}

/// An instance's statement about itself. The runner tells it to the launcher, the launcher to the sidecar, and that to its peers.
package struct InstanceStatement: Hashable, Sendable {
    package var tag: InstanceTag
    /// The first labels of the names that list the workload's instances, or `anyName`.
    package var listNames: [String]

    package static let anyName = "*"
    package static let listNamesMaximum = 16
    package static let variableName = "MESH_INSTANCE_ADDRESS"
    /// In the instance's directory. Launchers of earlier releases leave none, and give the workload's address.
    package static let fileName = "address"

    package init(_ tag: InstanceTag, listNames: [String] = []) {
        self.tag = tag
        self.listNames = Array(listNames.prefix(InstanceStatement.listNamesMaximum))
    }

    /// Label, salt and names, with a space between them.
    package var encoded: [UInt8] {
        Array(([tag.label, "\(tag.salt)"] + listNames).joined(separator: " ").utf8)
    }

    package init?(parsing bytes: some Collection<UInt8>) {
        let words: [String] = bytes.prefix(2_048).split(separator: UInt8(ascii: " ")).map {
            String(decoding: $0, as: UTF8.self)
        }
        guard words.count >= 2, InstanceTag.isLabel(words[0]), let salt = UInt16(words[1]) else { return nil }
        self.init(InstanceTag(label: words[0], salt: salt), listNames: Array(words.dropFirst(2)))
    }

    /// Whether this name stands for a list of the workload's instances.
    package func isListed(by name: String) -> Bool {
        let first = String(name.prefix { $0 != "." })
        return listNames.contains { $0 == InstanceStatement.anyName || $0 == first }
    }
}

/// An order's decision on the addresses of its instances.
package enum InstanceAddressing: Hashable, Sendable {
    /// All have the workload's address.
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
    /// Nil where the instances share the workload's address.
    ///
    /// - Parameters:
    ///   - number: of the instance's slot, from 0 on.
    ///   - host: nil outside a domain.
    package func statement(ofInstance number: UInt32, on host: String?) -> InstanceStatement? {
        guard case .own(let salt, let listNames)? = addressing else { return nil }
        let label: String = (placement.count == .eachHost ? host : nil) ?? "\(UInt64(number) + 1)"
        return InstanceStatement(InstanceTag(label: label, salt: salt), listNames: listNames)
    }

    /// Whether the instances of the two specs differ in their addresses or lists, which only a start changes.
    package func hasOtherAddresses(than other: WorkloadSpec) -> Bool {
        statement(ofInstance: 0, on: "host") != other.statement(ofInstance: 0, on: "host")
    }
}

extension PlacementSettings {
    /// The most instances that may run at once; nil where each host has one.
    package var mostInstances: UInt64? {
        guard case .number(let number) = count else { return nil }
        return max(number, range?.most ?? 0)
    }

    package var mayHaveSeveral: Bool { mostInstances != 0 && mostInstances != 1 }
}
