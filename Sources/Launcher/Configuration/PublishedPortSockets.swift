// Opens the workload's published host ports. The launcher opens and holds the sockets, so that no client is refused while a
// sidecar is replaced. Privileged ports work if the user who runs the launcher may bind them.

import CLinuxShims
import Glibc
import Identity
import Primitives
import Workloads

enum PublishedPortSockets {
    /// Opens a socket for each published port that isn't forwarded. Returns no sockets if the workload is the host's gateway or
    /// its HTTPS site server. Those two workloads open their ports later, one at a time, so that a port in use doesn't block the
    /// others.
    static func openAll(for configuration: WorkloadConfiguration) throws(LaunchFailure) -> [Int32] {
        guard !configuration.isGateway || configuration.workload != .gateway, configuration.workload != .sites
        else { return [] }
        var sockets: [Int32] = []
        for publication in configuration.publish where !publication.isForwarded {
            sockets.append(try openSocket(for: publication, sharesNetworkWithProgram: configuration.isBeside))
        }
        return sockets
    }

    private static func openSocket(for publication: PortPublication, sharesNetworkWithProgram isBeside: Bool)
        throws(LaunchFailure)
        -> Int32
    {
        let socket = makeBoundSocket(for: publication)
        guard socket < 0 else { return socket }
        let code = errno
        if isBeside, code == EADDRINUSE || code == EACCES {
            throw LaunchFailure(
                "cannot listen for publish \(publication.spelling): \(errorText(code))",
                fix: code == EACCES
                    ? "choose a local port above 1023 with --publish ADDRESS:PORT:CALLEE:PORT"
                    : "give each sidecar its own network namespace, and make the program listen on 127.0.0.1 if it "
                        + "uses port \(publication.port.port) too; --publish chooses another local port")
        }
        throw LaunchFailure(
            "cannot publish host port \(publication.port): \(errorText(code))",
            fix: publication.suggestedFix(for: PortBindFailure(code)))
    }

    /// Returns a socket bound to the published port, or -1 with errno set.
    static func makeBoundSocket(for publication: PortPublication) -> Int32 {
        let address = publication.address?.bytes ?? []
        let isStream: Int32 = publication.port.protocol == .tcp ? 1 : 0
        return mesh_publish(address, address.count, publication.port.port, isStream)
    }
}
