import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

/// Formats the output of `mesh hosts --guests`, which lists the containers that have joined the domain without being hosts.
enum GuestListFormatter {
    static func output(_ paths: MeshPaths, isJSON: Bool) throws(CommandError) -> CommandOutput {
        let (guests, unlisted) = try NodeQueryConnection.guests(paths)
        var table = Table(["GUEST", "MAY RUN", "TOKEN", "VERSION", "HOST", "SINCE", "RUNS"])
        var rows: [JSON] = []
        for guest in guests {
            let names: [String] = guest.names.map(\.description)
            let since: String = WallTime.rfc3339(seconds: Int(guest.since.seconds))
            let workloads: [String] = Set(guest.instances.map(\.workload.description)).sorted()
            table.addRow([
                guest.name, names.joined(separator: ","), SharedGuestToken.abbreviatedTokenID(guest.tokenID),
                guest.version,
                guest.host, since, workloads.isEmpty ? "-" : workloads.joined(separator: ","),
            ])
            rows.append(
                .object([
                    "name": .text(guest.name), "may_run": .list(names.map(JSON.text)),
                    "token": .text(guest.tokenID.hex),
                    "issuer": .text(guest.issuerKeyID.hex), "version": .text(guest.version),
                    "host": .text(guest.host), "since": .text(since),
                    "workloads": .list(workloads.map(JSON.text)),
                ]))
        }
        let warning: String =
            "mesh: this host isn't connected to \(unlisted.joined(separator: ", ")), so any guests there aren't listed\n"
        return CommandOutput(
            text: isJSON ? "\(JSON.list(rows))\n" : guests.isEmpty ? "no guests are connected\n" : table.text,
            warning: unlisted.isEmpty ? "" : warning)
    }
}
