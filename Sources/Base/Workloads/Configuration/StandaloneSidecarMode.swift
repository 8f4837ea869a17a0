// `mesh-launch --beside`: runs a sidecar next to a program that a container engine has started in the same network namespace.

import Identity
import Primitives

package enum StandaloneSidecarMode {
    /// The config keys that work without mesh's own namespaces. Any other key is rejected, including keys that are added in future.
    private static let keys: Set<String> = [
        "mesh", "workload", "namespace", "version", "serves", "accepts", "calls", "publish", "listen",
        "advertise", "records", "records-kept", "otlp",
    ]

    /// The protections that this mode lacks, as shown in the log and the status.
    package static let unprotected: [String] = [
        "the program's other outgoing connections are neither restricted nor recorded",
        "a port that the program opens on 0.0.0.0 is reachable without the sidecar",
        "every process in this network namespace can call as this workload",
        "the certificate names the sidecar's executable, not the program's",
    ]

    /// How long open connections may continue after SIGTERM. Kubernetes kills a Pod after 30 s by default.
    package static let drainTimeout: MonotonicTime.Duration = .seconds(25)

    /// Returns the source address that the program sees for connections from the workload at the VIP `address`: 127.199.0.0/16
    /// with the VIP's last 16 bits.
    package static func loopbackSourceAddress(forVIP address: IPAddress) -> IPAddress {
        IPAddress(v4: 0x7FC7_0000 | (address.v4 ?? 1) & 0xFFFF)
    }

    /// Gives each callee without a `publish` line a loopback address from 127.0.0.2 on, by its position in `calls`.
    package static func assignCalleeAddresses(in configuration: inout WorkloadConfiguration) {
        let given: [PortPublication] = configuration.publish
        var addresses: [PeerName: IPAddress] = [:]
        var last: UInt32 = 0x7F00_0001
        for call in configuration.calls where call.target != configuration.workload {
            if addresses[call.target] == nil {
                repeat {
                    last += 1
                } while given.contains(where: {
                    $0.address == IPAddress(v4: last) && $0.callee != call.target
                })
                addresses[call.target] = IPAddress(v4: last)
            }
            guard let port = call.port, !given.contains(where: { $0.callee == call.target }) else { continue }
            let line = PortPublication(
                address: addresses[call.target], port: ServicePort(port, .tcp), target: port,
                callee: call.target)
            if !configuration.publish.contains(line) { configuration.publish.append(line) }
        }
    }

    /// Returns log lines that state the address at which the program reaches each callee.
    package static func describeCalleeAddresses(of configuration: WorkloadConfiguration) -> [String] {
        configuration.publish.compactMap { line in
            guard let callee = line.callee, let address = line.address else { return nil }
            // Warn if the program serves on the same port, because it can't listen on 0.0.0.0 while the sidecar listens on that
            // port at another address.
            let isShared: Bool = configuration.serves.contains {
                configuration.programListeningPort(forDialled: $0) == line.port
            }
            return "the program reaches \(callee):\(ServicePort(line.target, line.port.protocol)) at "
                + "\(Endpoint(address, line.port.port))"
                + (isShared
                    ? "; its own port \(line.port.port) must listen on 127.0.0.1, and not on 0.0.0.0" : "")
        }
    }

    /// Rejects a reload that gives a callee's address to another callee, because the running program still uses that address.
    package static func checkReload(
        from old: WorkloadConfiguration, to new: WorkloadConfiguration
    ) throws(ConfigurationError) {
        for line in new.publish {
            let before: [PeerName] = old.publish.filter { $0.address == line.address }.compactMap(
                \.callee)
            guard let address = line.address, let callee = line.callee, let former = before.first,
                !before.contains(callee),
                !new.publish.contains(where: { $0.address == address && $0.callee == former })
            else { continue }
            throw ConfigurationError(
                "\(address) would lead to \(callee) instead of \(former)",
                fix: "add new callees at the end of calls, or restart the sidecar")
        }
    }

    /// Throws if the configuration has settings that this mode can't enforce.
    package static func checkSupported(_ configuration: WorkloadConfiguration) throws(ConfigurationError) {
        guard configuration.command.isEmpty else {
            throw ConfigurationError(
                "--beside starts no program, but a command is given",
                fix: "remove the command, and run the program in its own container")
        }
        let plain = WorkloadConfiguration(workload: configuration.workload)
        let refused: [String] = ConfigurationKey.all.filter {
            !keys.contains($0.name) && $0.differs(plain, configuration)
        }.map(\.name)
        guard refused.isEmpty else {
            throw ConfigurationError(
                "--beside cannot enforce \(refused.joined(separator: ", ")), because mesh doesn't start or isolate the program",
                fix:
                    "remove \(refused.count == 1 ? "this setting" : "these settings"), or start the program with mesh-launch -- COMMAND"
            )
        }
        if let (port, name) = configuration.httpPorts.min(by: { $0.key < $1.key }) {
            throw ConfigurationError(
                "--beside cannot serve port \(port.port) as \(name.rawValue), because it cannot confine the process that parses requests",
                fix:
                    "serve the port as tcp without request rules, or start the program with mesh-launch -- COMMAND"
            )
        }
        guard configuration.isNamed else {
            throw ConfigurationError("--beside requires a workload name", fix: "add --name NAME")
        }
        guard !configuration.servesDetectedPorts else {
            throw ConfigurationError(
                "--beside cannot tell the program's ports from those of other processes",
                fix: "list each port, as in --serve 8080")
        }
        guard !configuration.calls.contains(where: { $0.target == configuration.workload }) else {
            throw ConfigurationError(
                "with --beside, \(configuration.workload) cannot call its own instances",
                fix: "remove this call, or start the program with mesh-launch -- COMMAND")
        }
        for line in configuration.publish { try checkPublishedPort(line, of: configuration) }
        for call in configuration.calls
        where !configuration.publish.contains(where: { $0.callee == call.target }) {
            throw ConfigurationError(
                "with --beside, the call to \(call.target) needs a port",
                fix: "write --call \(call.target):PORT")
        }
    }

    private static func checkPublishedPort(_ line: PortPublication, of configuration: WorkloadConfiguration)
        throws(ConfigurationError)
    {
        guard let callee = line.callee else {
            throw ConfigurationError(
                "--beside cannot publish the program's own port \(line.target)",
                fix: "publish it with the container engine")
        }
        guard line.address?.isLoopback == true else {
            throw ConfigurationError(
                "publish \(line.spelling) would let other machines call \(callee) as \(configuration.workload)",
                fix: "use a loopback address, as in 127.0.0.2:\(line.port.port):\(callee):\(line.target)")
        }
    }
}
