import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// An instance that runs in a guest (a container that joined with a guest token). Hosts know that its sidecar runs, but can't query it.
package struct GuestInstance {
    package let workload: WorkloadName
    package let id: InstanceID
    package let guest: KnownGuest

    /// Returns the guests (containers that joined without being hosts) that this host's node process knows. Returns an empty list
    /// if that process can't be queried.
    package static func knownGuests(_ paths: MeshPaths, includingStranded: Bool = false) -> [KnownGuest] {
        // Send the query only if some host is known to let containers join as guests. A node process of an earlier release would
        // let the query time out.
        guard KnownHosts.savedHostsOrEmpty(paths).values.contains(where: \.acceptsGuests) else { return [] }
        return (try? NodeQueryConnection.guests(paths, includingStranded: includingStranded).guests) ?? []
    }

    package static func allKnownInstances(paths: MeshPaths) -> [GuestInstance] {
        // Skip the query if the domain has no guest tokens, the secrets with which containers join without being hosts.
        guard FileStatus(paths.sharedGuestTokensFile) != nil else { return [] }
        return knownGuests(paths).flatMap { guest in
            guest.instances.map { GuestInstance(workload: $0.workload, id: $0.id, guest: guest) }
        }.sorted { ($0.workload, $0.guest.name) < ($1.workload, $1.guest.name) }
    }

    /// Returns the instances that match `text` and run in a guest (a container that joined without being a host).
    ///
    /// - Parameter text: `NAME`, `NAMESPACE/NAME`, or a prefix of an instance's ID with at least four digits.
    package static func instances(matching text: String, in paths: MeshPaths) -> [GuestInstance] {
        let name: String = MeshDNSNames.replacingUnderscores(text)
        return allKnownInstances(paths: paths).filter {
            [$0.workload.description, $0.workload.name].contains(name)
                || name.count >= 4 && $0.id.bytes.hex.hasPrefix(name.lowercased())
        }
    }

    package var json: JSON {
        .object([
            "workload": .text(workload.description), "instance": .text(id.bytes.hex),
            "guest": .text(guest.name),
            "host": .text(guest.host), "token": .text(guest.tokenID.hex), "version": .text(guest.version),
            "since": .text(since),
        ])
    }

    fileprivate var since: String { WallTime.rfc3339(seconds: Int(guest.since.seconds)) }
}

extension [GuestInstance] {
    package var table: String {
        guard !isEmpty else { return "" }
        var table = Table(["WORKLOAD", "INSTANCE", "GUEST", "CONNECTED TO", "SINCE"])
        for instance in self {
            table.addRow([
                instance.workload.description, instance.id.bytes.prefix(4).hex, instance.guest.name,
                instance.guest.host, instance.since,
            ])
        }
        return table.text
    }

    /// The `guests` member of a JSON report, which lists these instances. Returns no member if there are no instances.
    package var jsonMembers: [JSON.Member] {
        isEmpty ? [] : [JSON.Member(key: "guests", value: .list(map(\.json)))]
    }

    /// Returns an error that says that these instances run in guests (containers that joined without being hosts), which hosts
    /// can't query. The error tells the user to do `what` in the container instead. Returns nil if there are no instances.
    package func runsInGuestError(for what: String = "run this command") -> CommandError? {
        guard !isEmpty else { return nil }
        let workloads: String = Set(map(\.workload.description)).sorted().joined(separator: ", ")
        let guests: [String] = Set(map(\.guest.name)).sorted()
        let list: String =
            guests.prefix(3).joined(separator: ", ")
            + (guests.count > 3 ? " and \(guests.count - 3) more" : "")
        return CommandError(
            "\(workloads) runs in \(guests.count == 1 ? "guest" : "guests") \(list), which hosts can't query",
            fix: "\(what) in the guest's sidecar container, with docker exec or kubectl exec")
    }

    /// Returns a line of text that tells the user to do `what` in the containers that run these instances; see
    /// `runsInGuestError`. Returns an empty string if there are no instances.
    package func runsInGuestMessage(_ what: String) -> String {
        runsInGuestError(for: what).map { Table.sanitized("\($0.what); \($0.fix)") + "\n" } ?? ""
    }
}

extension GuestTokenStore {
    /// Returns the tokens with which containers may join this host's current domain as guests, as saved by the host's node process.
    package static func savedTokens(_ paths: MeshPaths) throws(CommandError) -> [SharedGuestToken] {
        let file: String = paths.sharedGuestTokensFile
        guard FileStatus(file) != nil else { return [] }
        let bytes: [UInt8] = try FileContent.read(file, atMost: Limits.guestTokenStoreBytesMaximum)
        guard let store = try? GuestTokenStore(canonical: bytes) else {
            throw CommandError(
                "the list of guest tokens in \(file) is damaged",
                fix: "remove the file, and run mesh node stop; the other hosts send the tokens again")
        }
        return try StoredTrustState(paths)?.bundle.id == store.domain ? store.tokens : []
    }
}
