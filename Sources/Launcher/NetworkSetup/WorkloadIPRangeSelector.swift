// Chooses a workload's virtual IP range with `AddressRangeSelector`, and stores the result in STATE/addresses/NAMESPACE/NAME.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum WorkloadIPRangeSelector {
    /// Returns the workload's virtual IP ranges. If `keeps` is true and the workload was given a name, the choice is saved for
    /// later launches. A dry run passes false.
    static func chooseRanges(
        _ configuration: WorkloadConfiguration, in paths: MeshPaths, storesChoice keeps: Bool
    ) throws(LaunchFailure) -> InstanceAddressRanges {
        let workload = configuration.workload
        let directory = "\(paths.state)/addresses/\(workload.namespace)"
        let file = "\(directory)/\(workload.name)"
        var choice = AddressRangeSelector(configuration)
        // Look for the workload's flow log directory and state data directory before reading the file with its IP range. The
        // order matters, because a concurrent launch writes that file first, and creates the two directories later.
        choice.isEarlier = [paths.flowRecordsDirectory(of: workload), paths.stateDataDirectory(workload)]
            .contains(
                where: MeshDirectorySetup.exists)
        choice.kept = FileBytes.readText(file).flatMap {
            try? VirtualAddressRange(parsing: String($0.prefix { !$0.isNewline }))
        }
        switch MeshDirectorySetup.environmentVariable(InstanceAddressRanges.variable) {
        case nil: break
        case InstanceAddressRanges.earlier?: choice.isEarlier = true
        case let text?:
            do { choice.preset = try VirtualAddressRange(parsing: text) } catch {
                throw LaunchFailure("\(InstanceAddressRanges.variable): \(error)", fix: "")
            }
        }
        choice.hostNetworks =
            hostInterfaceNetworks() + parseRouteTable(FileBytes.readText("/proc/net/route") ?? "")
        let ranges = choice.ranges
        guard keeps, configuration.isNamed, ranges.own != choice.kept else { return ranges }
        if let kept = choice.kept, configuration.network.addresses == .automatic {
            StandardStreams.printError(
                "\(workload) moves from \(kept) to \(ranges.own): "
                    + "an egress rule overlaps its old range of virtual IPs"
            )
        }
        // Errors are ignored, so that a full disk doesn't prevent a launch.
        try? Directory.createDurably(directory)
        // Save the IP range. Otherwise a later launch would find the workload's flow log directory but no saved range, and would
        // assume that an earlier release created the workload.
        try? FileBytes.replace(file, with: Array("\(ranges.own)\n".utf8))
        return ranges
    }

    /// Parses /proc/net/route. Routes wider than /8 are skipped, because they lead to the internet, like a VPN's two /1 routes.
    static func parseRouteTable(_ table: String) -> [IPNetwork] {
        table.split(separator: "\n").compactMap { line in
            let columns = line.split(whereSeparator: \.isWhitespace)
            guard columns.count > 7, let address = UInt32(columns[1], radix: 16),
                let mask = UInt32(columns[7], radix: 16), mask.nonzeroBitCount >= 8
            else { return nil }
            return IPNetwork(IPAddress(v4: UInt32(bigEndian: address)), UInt8(mask.nonzeroBitCount))
        }
    }

    /// Returns the IPv4 networks of the host's network interfaces. The main routing table may lack them: an interface's routes
    /// may be in another table, or absent while the interface is down.
    private static func hostInterfaceNetworks() -> [IPNetwork] {
        var list: UnsafeMutablePointer<ifaddrs>?
        guard getifaddrs(&list) == 0, let first = list else { return [] }
        defer { freeifaddrs(first) }
        func ipv4Address(_ address: UnsafeMutablePointer<sockaddr>) -> UInt32 {
            UInt32(bigEndian: UnsafeRawPointer(address).loadUnaligned(fromByteOffset: 4, as: UInt32.self))
        }
        return sequence(first: first) { $0.pointee.ifa_next }.compactMap { entry in
            guard let address = entry.pointee.ifa_addr, address.pointee.sa_family == sa_family_t(AF_INET),
                let mask = entry.pointee.ifa_netmask
            else { return nil }
            return IPNetwork(IPAddress(v4: ipv4Address(address)), UInt8(ipv4Address(mask).nonzeroBitCount))
        }
    }
}
