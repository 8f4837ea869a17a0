import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

/// The workload's own virtual IPs, which depend on its trust domain.
package struct WorkloadVirtualIPs: Equatable, Sendable {
    package var v4: UInt32
    /// The IPv6 address, or nil if the trust domain doesn't exist yet.
    package var v6: IPAddress?
    package var ranges = InstanceAddressRanges()

    /// The value that a dry run uses if no trust domain exists yet.
    package static let unknown = WorkloadVirtualIPs(v4: 0, v6: nil)

    package init(v4: UInt32, v6: IPAddress?) {
        self.v4 = v4
        self.v6 = v6
    }

    /// Derives the addresses from the workload's name and `domain`, the trust domain of its certificates.
    package init(_ workload: WorkloadName, instance: InstanceAddressHashInput? = nil, domain: TrustDomainID) {
        v4 = VirtualAddressTable.preferredAddress(workload, instance: instance, domain: domain)
        v6 = VirtualAddressTable.ipv6Address(for: v4, domain: domain)
    }

    /// Returns a copy that uses the address ranges `ranges`, with the IPv4 address translated into the range `ranges.own`.
    package func mappedIntoAddressRanges(_ ranges: InstanceAddressRanges) -> WorkloadVirtualIPs {
        var moved = WorkloadVirtualIPs(v4: v4 == 0 ? 0 : ranges.own.translateIntoThisRange(v4), v6: v6)
        moved.ranges = ranges
        return moved
    }

    /// How long to wait for the node to create a local trust domain, on this user's first launch.
    private static let firstUseMillisecondsMaximum = 5_000
    /// The extended wait for the trust domain if the node is running or the host is overloaded, since a slow disk or busy CPU may
    /// be delaying the node.
    private static let runningNodeMillisecondsMaximum = 60_000

    /// Returns the workload's addresses, based on the trust bundle. If there is no bundle yet, waits for the node to create it.
    ///
    /// - Parameter waits: false for a dry run, which starts no node and gets `unknown` if the bundle is missing.
    static func resolve(
        _ workload: WorkloadName, in paths: MeshPaths, waits: Bool
    ) throws(LaunchFailure) -> WorkloadVirtualIPs {
        let file = paths.trustBundleFile
        // Measure elapsed time instead of counting attempts, because an attempt may block on systemd for much longer than the sleep.
        let start: UInt64 = MonotonicTime.current().nanoseconds
        var (attempt, elapsed, timeout): (Int, Int, Int) = (0, 0, firstUseMillisecondsMaximum)
        repeat {
            attempt += 1
            if let bytes = FileBytes.read(file) {
                do throws(CertificateError) {
                    let bundle = try TrustBundle(canonical: bytes)
                    return WorkloadVirtualIPs(
                        workload, instance: InstanceAddressAndDNSInfo.fromEnvironment?.tag, domain: bundle.id)
                } catch {
                    throw LaunchFailure(
                        "invalid trust bundle \(file): \(error)", fix: "restore it from a backup")
                }
            }
            guard errno == ENOENT else {
                throw LaunchFailure(
                    "cannot read the trust bundle \(file): \(errorText(errno))",
                    fix: "check its owner and mode")
            }
            guard waits else { return .unknown }
            usleep(2_000)
            try NodeStarter.retryStartIfDue(attempt, paths)
            elapsed = Int((MonotonicTime.current().nanoseconds - start) / 1_000_000)
            guard elapsed >= timeout else { continue }
            guard !isIssuerServingConnections(paths) || MeshDirectorySetup.exists(file) else {
                throw LaunchFailure(
                    "the node is running, but the trust bundle \(file) is missing",
                    fix: "read \(paths.state)/node.log")
            }
            if shouldKeepWaiting(after: elapsed, paths) { timeout = elapsed + firstUseMillisecondsMaximum }
        } while elapsed < timeout
        throw LaunchFailure(
            "timed out after \(elapsed / 1_000) s waiting for the node to create a trust domain",
            fix: HostLoad.adviceWithOverloadNote("read \(paths.state)/node.log"))
    }

    /// Returns whether the issuer (this host's certificate authority) is serving connections. If so, the issuer has already tried
    /// to create the trust domain, and waiting longer for the domain won't help.
    private static func isIssuerServingConnections(_ paths: MeshPaths) -> Bool {
        guard let socket = Socket.makeConnected(to: paths.issuerSocket, isBlocking: false) else {
            return false
        }
        defer { close(socket) }
        shutdown(socket, Int32(SHUT_WR))
        return Poll.wait(for: .input(socket), milliseconds: 1_000) == .ready
    }

    private static func shouldKeepWaiting(after milliseconds: Int, _ paths: MeshPaths) -> Bool {
        milliseconds < runningNodeMillisecondsMaximum
            && (NodeStarter.pidOfListeningProcess(socketPath: paths.topicsSocket) != nil
                || HostLoad.overloadNote != nil)
    }
}

extension InstanceAddressAndDNSInfo {
    /// The address information that the runner passed in the environment, or nil if this instance has no address of its own.
    static var fromEnvironment: InstanceAddressAndDNSInfo? {
        MeshDirectorySetup.environmentVariable(variableName).flatMap {
            InstanceAddressAndDNSInfo(parsing: $0.utf8)
        }
    }
}
