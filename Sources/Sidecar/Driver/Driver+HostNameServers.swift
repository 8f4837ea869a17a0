// Answers at the addresses of the host's name servers. A host program asks there for a moment after the host has replaced
// /etc/resolv.conf, until init has mounted the workload's own file again. Some resolvers keep what they read for seconds.

import Identity
import Primitives
import SidecarLogic
import SystemIO
import Workloads

extension Driver {
    /// Reads the host's current servers, at most once in a short interval.
    func followHostNameServers() {
        let now = MonotonicTime.current()
        guard core.configuration.image.name.isEmpty, now >= hostNameServersReadAt + .milliseconds(20) else {
            return
        }
        hostNameServersReadAt = now
        let file: [UInt8] = FileBytes.read("/etc/resolv.conf", limit: Limits.smallFileBytesMaximum) ?? []
        // The C library uses the first three servers.
        let servers: [IPAddress] = WorkloadResolver.servers(in: file).prefix(3).filter { !$0.isLoopback }
        stack?.answerQuestions(at: servers.map { Endpoint($0, WorkloadResolver.port) })
    }
}
