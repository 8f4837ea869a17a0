// `mesh-launch --beside`: a sidecar next to a program that a container engine has started in the same network.

import Identity
import Primitives

package enum BesideMode {
    /// The keys that work without namespaces. Any other key is refused, and so is every key that is added later.
    private static let keys: Set<String> = [
        "mesh", "workload", "namespace", "version", "serves", "accepts", "calls", "publish", "listen",
        "advertise", "records", "records-kept", "otlp",
    ]

    /// The limits of this mode, for the log and the status.
    package static let unprotected: [String] = [
        "the program's other outgoing connections are neither restricted nor recorded",
        "a port that the program opens on 0.0.0.0 is reachable without the sidecar",
        "every process in this network namespace can call as this workload",
        "the certificate names the sidecar's executable, not the program's",
    ]

    /// How long open connections may continue after SIGTERM. Kubernetes kills a Pod after 30 s by default.
    package static let drainTimeout: MonotonicTime.Duration = .seconds(25)

    /// The address from which the program sees a caller: the last 16 bits of its virtual address, in 127.199.0.0/16.
    package static func source(for address: IPAddress) -> IPAddress {
        IPAddress(v4: 0x7FC7_0000 | (address.v4 ?? 1) & 0xFFFF)
    }

    /// Refuses the settings that this mode can't enforce.
    package static func check(_ configuration: WorkloadConfiguration) throws(ConfigurationError) {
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
        guard !configuration.servesWhatListens else {
            throw ConfigurationError(
                "--beside cannot tell the program's ports from those of other processes",
                fix: "list each port, as in --serve 8080")
        }
        for line in configuration.publish { try check(line, of: configuration) }
        for call in configuration.calls
        where !configuration.publish.contains(where: { $0.callee == call.target }) {
            let port: String = call.port.map { "\($0)" } ?? "PORT"
            throw ConfigurationError(
                "with --beside, the program needs a local address at which it calls \(call.target)",
                fix: "add --publish 127.0.0.2:\(port):\(call.target):\(port)")
        }
    }

    private static func check(_ line: Publication, of configuration: WorkloadConfiguration)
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
        // The kernel doesn't let a program listen on 0.0.0.0 if any address has a listener with the same port.
        guard !configuration.serves.contains(where: { configuration.programPort(of: $0) == line.port }) else {
            throw ConfigurationError(
                "publish \(line.spelling) clashes with the program's own port \(line.port)",
                fix: "choose another local port for calls to \(callee), and configure the program to use it")
        }
    }
}
