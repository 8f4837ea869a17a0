import Identity
import Primitives

/// A description of a guest (a container that has joined the domain), provided by the host that the guest is connected to.
package struct KnownGuest: Hashable, Sendable {
    /// A workload instance whose sidecar runs inside the container.
    package struct Instance: Hashable, Sendable {
        package let workload: WorkloadName
        package let id: InstanceID

        package init(_ workload: WorkloadName, id: InstanceID) {
            self.workload = workload
            self.id = id
        }

        var item: CBOR { .array([.text(workload.namespace), .text(workload.name), .bytes(id.bytes)]) }

        init?(_ item: CBOR) {
            guard let fields = try? CBORFields(array: item, atLeast: 3),
                let workload = try? WorkloadName(namespace: fields.text(0), name: fields.text(1)),
                let id = try? fields.bytes(2, as: InstanceID.init)
            else { return nil }
            self.init(workload, id: id)
        }

        /// Sorts the instances, and drops instances from the end until the list fits into a message between nodes.
        package static func sortedPrefixFittingInNodeMessage(_ all: [Instance]) -> [Instance] {
            var room: Int = Limits.nodeRecordBytesMaximum / 2
            return all.sorted { ($0.workload, $0.id.bytes.hex) < ($1.workload, $1.id.bytes.hex) }.prefix {
                room -= $0.item.encoded().count
                return room >= 0
            }
        }
    }

    package let name: String
    package let issuerKeyID: [UInt8]
    package let tokenID: [UInt8]
    /// The name patterns of the workloads that the container may run.
    package let names: [IdentityPattern]
    package var host: String
    package var version: String = ""
    /// When the container connected to `host`.
    package var since: WallTime
    /// The ID of the root key that signed the container's certificate. Empty if the container's host runs an earlier release.
    package var rootKeyID: [UInt8] = []
    package var instances: [Instance] = []
    /// Whether any manager host can renew the container's certificate. A container built from commit `fbf1f80b` instead depends
    /// on the manager that created the token with which the container joined.
    package var renewsAnywhere: Bool = false
    /// Whether the connection to the host that serves this container was recently lost. The container may still be running.
    package var isStranded: Bool = false

    /// Describes a container that joined the domain without being a host, from the container's issuer certificate. Returns nil if
    /// `issuer` isn't the certificate of such a container.
    package init?(_ issuer: Certificate, host: String, since: WallTime) {
        guard let name = issuer.hostName, let tokenID = issuer.guestTokenID else { return nil }
        self.name = name
        issuerKeyID = issuer.signingKey.keyID
        self.tokenID = tokenID
        names = issuer.names
        self.host = host
        self.since = since
    }

    var item: CBOR {
        let first: [CBOR] = [
            .text(name), .bytes(issuerKeyID), .bytes(tokenID), .texts(names.map(\.description)), .text(host),
            .text(version), since.item,
        ]
        guard !rootKeyID.isEmpty || !instances.isEmpty || renewsAnywhere || isStranded else {
            return .array(first)
        }
        return .array(
            first + [
                .bytes(rootKeyID), .array(instances.map(\.item)), .bool(renewsAnywhere), .bool(isStranded),
            ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "guest", atLeast: 7)
        name = try fields.text(0, maximum: Limits.nameBytesMaximum)
        issuerKeyID = try fields.bytes(1, count: 16)
        tokenID = try fields.bytes(2, count: 16)
        names = try fields.identityPatterns(3)
        host = try fields.text(4, maximum: Limits.nameBytesMaximum)
        version = try fields.text(5, maximum: Limits.versionBytesMaximum)
        since = try fields.wallTime(6)
        guard fields.has(10) else { return }
        rootKeyID = try fields.bytes(7, maximum: 16)
        instances = try fields.list(8, atMost: Limits.nodeRecordBytesMaximum, as: Instance.init)
        (renewsAnywhere, isStranded) = (fields.isTrue(9), fields.isTrue(10))
    }
}
