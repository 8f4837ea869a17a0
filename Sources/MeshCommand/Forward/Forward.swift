import ArgumentParser
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO

struct Forward: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "forward", abstract: "Forward a local port to a workload, until interrupted.",
        discussion: """
            For example, run mesh forward db:5432, then psql -h 127.0.0.1. Connections come from a workload \
            named after your user (override with --as), and the callee's accepts rules apply as usual.

            Exit codes: 1 a port cannot be opened, the workload was not found, or nothing listens on its \
            port; 3 the workload refuses this caller; otherwise runs until terminated by a signal.
            """)

    @Argument(
        help: ArgumentHelp(
            """
            Local port, workload and its port: db:5432, 15432:db:5432 or 127.0.0.1:15432:db:5432. The \
            default local port is the workload's port, or the next free one. A workload of a linked pool is \
            POOL/NAMESPACE/NAME.
            """,
            valueName: "port"))
    var ports: [String]

    @Option(
        name: .customLong("as"),
        help: ArgumentHelp("Connect as this workload: NAME or NAMESPACE/NAME.", valueName: "name"))
    var identity: String?

    /// For each port, the endpoint to show to the user, as `ADDRESS PORT`. ssh forwards that endpoint to the actual port.
    @Option(help: .private) var shown: [String] = []

    @OptionGroup var options: ReportOptions

    func run() throws {
        guard !WorkloadEnvironmentDetector.isInsideWorkload else {
            throw CommandError(
                "mesh forward cannot run inside a workload",
                fix: "connect to the other workload by name, such as db.mesh")
        }
        let own =
            try identity.map { (name) throws(CommandError) in try WorkloadName(argument: name) }
            ?? Forward.defaultIdentity()
        let paths = options.directories.paths
        let ownPool: PoolName? = StoredPolicyReader.poolNameIfReadable(paths)
        let wanted = try ports.map { (text) throws(CommandError) in
            try ForwardedPort(parsing: text, namespace: own.namespace, ownPool: ownPool)
        }
        if let open = wanted.first(where: { $0.callee.isForeign && !$0.address.isLoopback }) {
            throw CommandError(
                "\(open.callee) is in another pool, so it can't be offered to outside clients at \(open.address)",
                fix: "use a loopback address, or publish the port in that pool", exitCode: 64)
        }
        guard !wanted.contains(where: { $0.callee == own }) else {
            throw CommandError(
                "\(own) can't call itself: it is both this command's identity and the forwarding target",
                fix: "choose another caller with --as NAME", exitCode: 64)
        }
        let opened = try wanted.map { (port) throws(CommandError) in try ForwardedPortListener(port) }
        let launch = try ChildLauncherProcess(as: own, calling: opened.map(\.forwarded), in: paths)
        var standing: ForwardStatus
        do throws(CommandError) {
            try launch.waitUntilReady()
            standing = try ForwardStatus(own, launcher: launch.process, in: paths)
            try standing.requireReachable(wanted)
            for port in opened { try launch.sendListener(port) }
        } catch {
            launch.stop()
            throw error
        }
        let signals = InterceptedSignals.makeSignalDescriptor([SIGINT, SIGTERM, SIGHUP])
        do {
            try StandardOutput.write(
                Array(
                    opened.indices.map { portForwardingOutputLine(for: opened[$0], at: $0, ownWorkload: own) }
                        .joined().utf8))
        } catch {
            launch.stop()
            throw error
        }
        let signal = Forward.reportRefusalsUntilSignalOrExit(
            launcher: launch, status: &standing, ports: wanted, signalDescriptor: signals)
        launch.stop()
        Forward.terminate(by: signal)
    }

    private func portForwardingOutputLine(
        for port: ForwardedPortListener, at index: Int, ownWorkload own: WorkloadName
    )
        -> String
    {
        let forwarded = port.forwarded
        let parts: [Substring] = shown.indices.contains(index) ? shown[index].split(separator: " ") : []
        let address: String = parts.first.map(String.init) ?? forwarded.address.description
        let number: Int = parts.last.flatMap { Int($0) } ?? Int(port.port)
        let place: String = address.contains(":") ? "[\(address)]:\(number)" : "\(address):\(number)"
        guard options.json else {
            return "forwarding \(place) to \(forwarded.targetText(relativeTo: own.namespace))\n"
        }
        let json = JSON.object([
            "address": .text(address), "port": .number(number),
            "to": .text(forwarded.callee.description), "to_port": .number(Int(forwarded.calleePort)),
            "as": .text(own.description),
        ])
        return "\(json)\n"
    }

    /// Returns the workload name derived from the current user's name.
    static func defaultIdentity() throws(CommandError) -> WorkloadName {
        let name = getpwuid(geteuid()).map { String(cString: $0.pointee.pw_name) } ?? "user-\(geteuid())"
        let label = Forward.dnsLabel(fromUserName: name)
        guard let workload = try? WorkloadName(namespace: "default", name: label) else {
            throw CommandError(
                "the user name \(name) is not a valid workload name", fix: "choose a name with --as NAME",
                exitCode: 64)
        }
        return workload
    }

    /// Converts a user name to a DNS label, such as `Jo.Doe` to `jo-doe`.
    static func dnsLabel(fromUserName name: String) -> String {
        let parts = name.lowercased().split { !$0.isASCII || !$0.isLetter && !$0.isNumber }
        return parts.joined(separator: "-")
    }

    // MARK: Monitoring the forwarder

    /// Prints the connections that mesh refuses, until a signal arrives or the launcher process exits.
    ///
    /// - Returns: the signal, or nil if the launcher exited by itself.
    private static func reportRefusalsUntilSignalOrExit(
        launcher launch: ChildLauncherProcess, status standing: inout ForwardStatus, ports: [ForwardedPort],
        signalDescriptor signals: Int32
    ) -> Int32? {
        var buffer = [UInt8](repeating: 0, count: 64)
        // The number of remaining polls for refused connections. Several polls are needed, because a refusal is recorded shortly
        // after the connection closes, and more refusals often follow.
        var looks = 0
        var isTold = false
        while true {
            var polled = [signals, launch.channel, launch.errorOutput].map(Poll.Source.input)
            // Pause before polling, so that connections refused in the meantime are reported together.
            if looks > 0 { usleep(pause) }
            Poll.wait(for: &polled, milliseconds: looks > 0 ? 0 : -1)
            if polled[0].isReady {
                var signal = mesh_signal()
                if mesh_read_signal(signals, &signal) == 0 { return signal.number }
            }
            if polled[2].isReady { StandardError.write(launch.drainStandardError()) }
            if polled[1].isReady {
                var count = 0
                repeat { count = recv(launch.channel, &buffer, buffer.count, 0) } while count > 0
                if count == 0 { return nil }
                if looks == 0 { isTold = false }
                if looks < looksMaximum / 2 { looks = looksMaximum }
            }
            guard looks > 0 else { continue }
            looks -= 1
            var updates = standing.takeUnreportedRefusalsText()
            if !updates.isEmpty { isTold = true }
            // If no refusal was recorded, probe to find out why the connection closed. mesh records no refusal when it closes an
            // open connection that is no longer allowed.
            if looks == looksMaximum / 2, !isTold, let reason = standing.unreachableError(ports) {
                updates = "mesh: \(reason)\n"
                isTold = true
            }
            StandardError.write(updates)
        }
    }

    /// The interval between polls for refusals, in microseconds.
    private static let pause: useconds_t = 200_000
    private static let looksMaximum = 8

    private static func terminate(by signal: Int32?) -> Never {
        guard let signal else {
            StandardError.write(
                "mesh: port forwarding stopped because mesh-launch exited; run this command again\n")
            Glibc.exit(1)
        }
        var taken = sigset_t()
        sigemptyset(&taken)
        sigaddset(&taken, signal)
        kill(getpid(), signal)
        sigprocmask(SIG_UNBLOCK, &taken, nil)
        Glibc.exit(128 + signal)
    }
}
