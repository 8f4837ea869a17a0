// Generates the workload's resolv.conf and hosts files from the parts of the host's files that still apply to it.

import Identity
import Primitives
import Workloads

package enum ResolverFiles {
    /// Returns the workload's resolv.conf, which keeps the host's search list and options.
    ///
    /// Queries are normally retried after 2 s instead of 5 s, because a query is lost when a sidecar is replaced. Some resolvers
    /// apply the timeout to all attempts together, and resolving a callee may take most of that time. A short name may be a
    /// workload's name, so it is queried unchanged before the search list is applied.
    package static func makeResolvConf(hostResolvConf file: [UInt8], range: VirtualAddressRange = .original)
        -> String
    {
        let kept = splitIntoWordsByLine(file).filter {
            ["search", "domain", "options", "sortlist"].contains($0[0])
        }
        return
            (["nameserver \(range.nameService.address)"] + kept.map { $0.joined(separator: " ") }
            + [WorkloadResolvConf.options, timeoutOptionsLine(hostResolvConf: file)])
            .map { $0 + "\n" }.joined()
    }

    /// Returns an `options` line with timeouts long enough for the host's resolver, even if only the host's last name server responds.
    ///
    /// The line has two `timeout` values. musl reads the first, as the total for all attempts. glibc and Go read the last, as the
    /// timeout for each of the five attempts.
    private static func timeoutOptionsLine(hostResolvConf file: [UInt8]) -> String {
        let options: [String] = splitIntoWordsByLine(file).filter { $0[0] == "options" }.flatMap { $0 }
        func lastIntegerOption(_ prefix: String) -> Int? {
            options.last { $0.hasPrefix(prefix) }.flatMap { Int($0.dropFirst(prefix.count)) }
        }
        let timeout: Int = min(max(lastIntegerOption("timeout:") ?? 5, 1), 30)
        let attempts: Int = min(max(lastIntegerOption("attempts:") ?? 2, 1), 5)
        let earlierServers: Int = min(max(WorkloadResolvConf.nameServers(in: file).count, 1), 3) - 1
        let whole: Int = max(timeout, timeout * earlierServers + 2)
        return "options timeout:\(whole) timeout:\(max(2, (max(whole, timeout * attempts) + 4) / 5))"
    }

    /// Returns the contents of the workload's /etc/hosts.
    ///
    /// - Parameters:
    ///   - own: the workload's virtual IP. Its own name and the hostname resolve to it, so that servers that listen on the
    ///     hostname are reachable.
    ///   - host: the hostname.
    ///   - file: the host's /etc/hosts, whose loopback entries are preserved.
    ///   - hasState: whether to list `state.mesh`, so that it resolves without a DNS query.
    ///   - known: additional names. Those that map to an address are listed.
    ///   - callsOwnInstances: whether the sidecar resolves the workload's own name, which is then omitted.
    package static func makeEtcHosts(
        for workload: WorkloadName, address own: UInt32, hostName host: String, systemHostsFile file: [UInt8],
        hasState: Bool,
        aliases known: [NameAlias] = [], callsOwnInstances: Bool = false
    ) -> String {
        let address = "\(IPAddress(v4: own))"
        var written = ["127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback"]
        if !callsOwnInstances {
            written.append("\(address) \(workload.name).mesh \(workload.name).\(workload.namespace).mesh")
        }
        if hasState {
            written.append("\(VirtualAddressRange(containing: own).stateEndpoint.address) state.mesh")
        }
        for name in known {
            if case .address(let address) = name.target { written.append("\(address) \(name.name)") }
        }
        let entries = splitIntoWordsByLine(file)
        let ofHost = hostNameAliases(of: host, inHostsEntries: entries)
        if !ofHost.isEmpty { written.append("\(address) \(ofHost.joined(separator: " "))") }
        let taken = Set(ofHost.map { $0.lowercased() } + localNames)
        for entry in entries where entry[0].hasPrefix("127.") || entry[0] == "::1" {
            let names = entry.dropFirst().filter {
                let name = $0.lowercased()
                return !taken.contains(name) && !name.hasSuffix(".mesh")
            }
            if !names.isEmpty { written.append("\(entry[0]) \(names.joined(separator: " "))") }
        }
        return written.map { $0 + "\n" }.joined()
    }

    private static let localNames = ["localhost", "ip6-localhost", "ip6-loopback"]

    /// Returns the names of `host` in the hosts file, with the canonical name (as printed by `hostname -f`) first.
    private static func hostNameAliases(of host: String, inHostsEntries entries: [[String]]) -> [String] {
        guard !host.isEmpty, !localNames.contains(host.lowercased()) else { return [] }
        let wanted = host.lowercased()
        let entry = entries.first { $0.dropFirst().contains { $0.lowercased() == wanted } } ?? []
        let names = entry.dropFirst().filter {
            !localNames.contains($0.lowercased()) && !$0.hasSuffix(".mesh")
        }
        return names.isEmpty ? [host] : Array(names)
    }

    /// Splits each non-empty line into words, ignoring comments. Skips blocklist entries for 0.0.0.0, of which some hosts have
    /// very many.
    private static func splitIntoWordsByLine(_ file: [UInt8]) -> [[String]] {
        file.split(separator: UInt8(ascii: "\n")).compactMap { line in
            guard !line.starts(with: "0.".utf8) else { return nil }
            let text = line.prefix { $0 != UInt8(ascii: "#") && $0 != UInt8(ascii: ";") }
            let words = text.split { $0 == 32 || $0 == 9 || $0 == 13 }
            return words.isEmpty ? nil : words.map { String(decoding: $0, as: UTF8.self) }
        }
    }
}
