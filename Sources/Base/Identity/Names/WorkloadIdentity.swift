// Workload identities, and the patterns with which a config refers to other workloads.

import Primitives

/// A workload's name inside its trust domain: `namespace/name`, each one DNS label.
package struct WorkloadName: Hashable, Sendable, Comparable, CustomStringConvertible {
    package let namespace: String
    package let name: String

    /// Throws unless both parts are lower-case DNS labels (RFC 1123). Also rejects the name `state` and namespaces that begin
    /// with `v--`, which are reserved in the mesh's DNS names.
    package init(namespace: String, name: String) throws(IdentityError) {
        guard WorkloadName.isDNSLabel(namespace) else { throw .invalidLabel(namespace) }
        guard WorkloadName.isDNSLabel(name) else { throw .invalidLabel(name) }
        guard name != "state" else { throw .reserved(name) }
        guard !namespace.hasPrefix("v--") else { throw .reserved(namespace) }
        self.namespace = namespace
        self.name = name
    }

    package var description: String { "\(namespace)/\(name)" }

    /// The hash that `Dictionary` uses. Each flow needs a dozen lookups by name, and a string hashes itself much faster than
    /// through a `Hasher`.
    package func _rawHashValue(seed: Int) -> Int {
        name._rawHashValue(seed: namespace._rawHashValue(seed: seed))
    }

    package static func < (left: WorkloadName, right: WorkloadName) -> Bool {
        (left.namespace, left.name) < (right.namespace, right.name)
    }

    /// Returns whether `text` is a DNS label: 1 to 63 characters from a–z, 0–9 and `-`, that neither begins nor ends with `-`.
    package static func isDNSLabel(_ text: String) -> Bool {
        let bytes = Array(text.utf8)
        guard (1...Limits.nameBytesMaximum).contains(bytes.count),
            bytes.first != UInt8(ascii: "-"), bytes.last != UInt8(ascii: "-")
        else { return false }
        return bytes.allSatisfy {
            (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0)
                || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) || $0 == UInt8(ascii: "-")
        }
    }
}

package enum IdentityError: Error, Equatable, Sendable {
    case invalidLabel(String)
    case reserved(String)
    case foreignDomain(String)
    case invalidPattern(String)
    case invalidSPIFFE(String)
}

/// A workload's identity, `spiffe://<trust domain>/ns/<namespace>/w/<workload>`, or a node's, `spiffe://<trust domain>/host/<host>`.
package struct SPIFFEIdentity: Hashable, Sendable, CustomStringConvertible {
    package enum Subject: Hashable, Sendable {
        case workload(WorkloadName)
        case host(String)
    }

    package let trustDomain: String
    package let subject: Subject

    package init(trustDomain: String, subject: Subject) {
        self.trustDomain = trustDomain
        self.subject = subject
    }

    package init(parsing text: String) throws(IdentityError) {
        let scheme = "spiffe://"
        guard text.hasPrefix(scheme) else { throw .invalidSPIFFE(text) }
        let parts = text.dropFirst(scheme.count).split(separator: "/", omittingEmptySubsequences: false)
            .map(String.init)
        guard let domain = parts.first, TrustDomain.isValidName(domain) else { throw .invalidSPIFFE(text) }
        if parts.count == 5, parts[1] == "ns", parts[3] == "w" {
            self.init(
                trustDomain: domain,
                subject: .workload(try WorkloadName(namespace: parts[2], name: parts[4])))
        } else if parts.count == 3, parts[1] == "host", WorkloadName.isDNSLabel(parts[2]) {
            self.init(trustDomain: domain, subject: .host(parts[2]))
        } else {
            throw .invalidSPIFFE(text)
        }
    }

    package var workload: WorkloadName? {
        if case .workload(let name) = subject { return name }
        return nil
    }

    package var description: String {
        switch subject {
        case .workload(let name): "spiffe://\(trustDomain)/ns/\(name.namespace)/w/\(name.name)"
        case .host(let host): "spiffe://\(trustDomain)/host/\(host)"
        }
    }
}

package enum TrustDomain {
    /// Returns whether `text` is a valid trust domain name: 1 to 255 bytes of DNS labels joined by dots.
    package static func isValidName(_ text: String) -> Bool {
        text.utf8.count <= 255
            && text.split(separator: ".", omittingEmptySubsequences: false)
                .allSatisfy { WorkloadName.isDNSLabel(String($0)) }
    }
}

/// A trust domain's id on the wire: the 32-byte hash of its first trust bundle.
package struct TrustDomainID: Hashable, Sendable, CustomStringConvertible {
    package let bytes: [UInt8]

    /// Returns nil unless there are exactly 32 bytes.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 32 else { return nil }
        self.bytes = bytes
    }

    package var description: String { bytes.hex }
}

/// A pattern of workload names in a config: `name`, `namespace/name`, `*`, `namespace/*`, `*/*`.
///
/// A `*` matches one whole part. A leading `trust-domain/` must name the local trust domain.
package struct IdentityPattern: Hashable, Sendable, CustomStringConvertible {
    package enum NameComponent: Hashable, Sendable {
        case exactly(String)
        case any
    }

    package let namespace: NameComponent
    package let name: NameComponent

    package init(namespace: NameComponent, name: NameComponent) {
        self.namespace = namespace
        self.name = name
    }

    /// The pattern that matches the system workloads that mesh itself runs on each host.
    package static let meshOwn = IdentityPattern(namespace: .exactly("mesh"), name: .any)

    /// Parses a pattern.
    ///
    /// - Parameters:
    ///   - namespace: the namespace to use if the pattern doesn't specify one.
    ///   - trustDomain: the local trust domain, or nil if unknown. A pattern that names any other domain is an error.
    package init(parsing text: String, namespace own: String, trustDomain: String?) throws(IdentityError) {
        var parts = text.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        if parts.count == 3 {
            guard parts[0] == trustDomain else { throw .foreignDomain(parts[0]) }
            parts.removeFirst()
        }
        switch parts.count {
        case 1:
            self.init(
                namespace: .exactly(own), name: try IdentityPattern.parseComponent(parts[0], inPattern: text))
        case 2:
            self.init(
                namespace: try IdentityPattern.parseComponent(parts[0], inPattern: text),
                name: try IdentityPattern.parseComponent(parts[1], inPattern: text))
        default: throw .invalidPattern(text)
        }
    }

    private static func parseComponent(_ text: String, inPattern whole: String) throws(IdentityError)
        -> NameComponent
    {
        if text == "*" { return .any }
        guard WorkloadName.isDNSLabel(text) else { throw .invalidPattern(whole) }
        return .exactly(text)
    }

    package func matches(_ workload: WorkloadName) -> Bool {
        IdentityPattern.matches(namespace, workload.namespace) && IdentityPattern.matches(name, workload.name)
    }

    private static func matches(_ part: NameComponent, _ text: String) -> Bool {
        switch part {
        case .any: true
        case .exactly(let wanted): wanted == text
        }
    }

    package var description: String {
        func componentText(_ part: NameComponent) -> String {
            switch part {
            case .any: "*"
            case .exactly(let text): text
            }
        }
        return "\(componentText(namespace))/\(componentText(name))"
    }
}
