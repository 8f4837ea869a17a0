// A workload's DNS resolver configuration, which points to its sidecar at an address that exists only inside the workload.

import Identity
import Primitives

package enum WorkloadResolvConf {
    /// The options line of a workload's resolv.conf, which also distinguishes that file from a host's.
    package static let options = "options timeout:2 attempts:5 ndots:0"

    package static let port: UInt16 = 53

    /// Whether a resolv.conf is a workload's.
    package static func isWorkloadResolvConf(_ file: [UInt8]) -> Bool {
        nameServers(in: file).contains { server in
            guard let range = server.v4.map({ VirtualAddressRange(containing: $0) }),
                range.nameService.address == server
            else { return false }
            // In mesh's original address range (198.18.0.0/15), the name server's address is proof enough. Other ranges hold
            // private addresses that a real name server may also have, so there require mesh's `options` line too.
            return range == .original
                || wordsByLine(of: file).contains { $0.joined(separator: " ") == options }
        }
    }

    /// Returns the name servers of a resolv.conf, without duplicates.
    package static func nameServers(in file: [UInt8]) -> [IPAddress] {
        var found: [IPAddress] = []
        for words in wordsByLine(of: file) where words.count > 1 && words[0] == "nameserver" {
            let text = words[1].prefix { $0 != "#" && $0 != ";" }
            if let address = IPAddress(literal: String(text)), !found.contains(address) {
                found.append(address)
            }
        }
        return found
    }

    private static func wordsByLine(of file: [UInt8]) -> [[String]] {
        file.split(separator: UInt8(ascii: "\n")).map { line in
            line.split { $0 == 32 || $0 == 9 || $0 == 13 }.map { String(decoding: $0, as: UTF8.self) }
        }
    }
}
