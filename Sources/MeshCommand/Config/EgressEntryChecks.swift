// Resolves the names in `egress` on this host, to warn that a name alone doesn't permit a private address.

import ConfigFiles
import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum EgressEntryChecks {
    /// Validates the `egress` entries, and throws if one can never match. The launcher only warns about such entries, for
    /// backward compatibility.
    ///
    /// - Returns: a note for each entry that should be added. A listed name that resolves to an internal address isn't enough to
    ///   allow that address.
    static func validateEntries(
        _ compiled: CompiledConfiguration, file: String
    ) throws(ConfigurationFailure) -> [ConfigurationProblem] {
        let entries = Array(zip(compiled.configuration.egress, compiled.egressLines))
        let futile = entries.compactMap { entry, line in
            entry.reasonNeverMatches.map { ConfigurationProblem(line: line, $0) }
        }
        guard futile.isEmpty else { throw ConfigurationFailure(file: file, problems: futile) }
        return missingEgressEntries(compiled.configuration).map { host, error in
            ConfigurationProblem(line: entries.first { $0.0.host == host }?.1 ?? 1, error)
        }
    }

    /// Returns the entries that `egress` needs for its host names to be reachable from this host. A name that doesn't resolve
    /// within a few seconds is skipped.
    static func missingEgressEntries(
        _ configuration: WorkloadConfiguration, only host: String? = nil
    ) -> [(host: String, error: ConfigurationError)] {
        let listed = Set(configuration.egress.compactMap(\.host)).filter {
            !NetworkAddressSyntax.isAddress($0)
        }
        let hosts = listed.filter { host == nil || $0 == host }.sorted()
        let answers = hosts.map { BackgroundDNSLookup.begin($0) }
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 3_000
        return zip(hosts, answers).flatMap { host, answer in
            let addresses = answer?.waitForAddresses(until: deadline) ?? []
            return EgressPolicy.internalAddressAdvice(configuration, host: host, resolvedTo: addresses).map {
                (host, $0)
            }
        }
    }
}

/// Resolves a name on a separate thread, because getaddrinfo(3) has no timeout.
///
/// The thread writes the addresses to a socket, and shares no other state.
private struct BackgroundDNSLookup {
    private let reader: Int32

    static func begin(_ host: String) -> BackgroundDNSLookup? {
        guard let (reader, writer) = Socket.pair(isBlocking: true) else { return nil }
        do {
            try startThread(named: "resolver", stackBytes: 1 << 20) {
                // Suppress SIGPIPE, because the reading end of the socket is closed after a timeout.
                _ = addresses(of: host).withUnsafeBytes {
                    send(writer, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL))
                }
                close(writer)
            }
        } catch {
            for end in [reader, writer] { close(end) }
            return nil
        }
        return BackgroundDNSLookup(reader: reader)
    }

    /// Returns the resolved addresses, or nil if the lookup doesn't finish by the deadline.
    func waitForAddresses(until deadline: Int) -> [IPAddress]? {
        defer { close(reader) }
        let left = max(0, deadline - MonotonicTime.millisecondsExcludingSuspend())
        guard Poll.wait(for: .input(reader), milliseconds: left) == .ready else { return nil }
        var numbers = [UInt32](repeating: 0, count: 64)
        let count = numbers.withUnsafeMutableBytes { read(reader, $0.baseAddress, $0.count) }
        return numbers.prefix(max(0, count) / 4).map { IPAddress(v4: $0) }
    }

    private static func addresses(of host: String) -> [UInt32] {
        let found = (try? ResolvedAddress.resolveAll(of: host, family: AF_INET)) ?? []
        return found.prefix(64).compactMap { $0.endpoint?.address.v4 }
    }
}
