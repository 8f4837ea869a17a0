// Whether this host has the addresses at which a workload of mesh's own is to open ports: those of one host alone are that
// host's to open.

import Glibc
import SidecarProtocol

enum PublishedAddresses {
    /// The first one that this host doesn't have.
    static func missing(for spec: WorkloadSpec) -> IPAddress? {
        guard IdentityPattern.meshOwn.matches(spec.workload),
            let configuration = try? WorkloadConfiguration(canonical: spec.compiled)
        else { return nil }
        return configuration.publish.compactMap(\.address).first { !isOwn($0) }
    }

    private static func isOwn(_ address: IPAddress) -> Bool {
        let family = address.isIPv4 ? AF_INET : AF_INET6
        let socket = socket(family, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        guard socket >= 0 else { return false }
        defer { close(socket) }
        // sockaddr_in or sockaddr_in6 with port 0, which is any.
        var bytes = [UInt8](repeating: 0, count: address.isIPv4 ? 16 : 28)
        withUnsafeBytes(of: sa_family_t(family)) { bytes.replaceSubrange(0..<2, with: $0) }
        let start = address.isIPv4 ? 4 : 8
        bytes.replaceSubrange(start..<start + address.bytes.count, with: address.bytes)
        return bytes.withUnsafeBytes {
            bind(socket, $0.baseAddress!.assumingMemoryBound(to: sockaddr.self), socklen_t($0.count)) == 0
        }
    }
}
