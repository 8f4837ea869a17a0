// The messages between launcher and sidecar, over the SOCK_SEQPACKET socket that the sidecar inherits as descriptor 3. Each
// packet holds one message, and descriptors are attached with SCM_RIGHTS.
//
// A launcher lives as long as its program, and each sidecar runs the version that is installed when it starts. So either side may
// be newer than the other, and ignores unknown fields and messages. The first release doesn't: it checks the field count of the
// launcher's messages 1 to 5 and the sidecar's 1 to 8, and its sidecar exits on an unknown message. So those messages never gain
// fields, and a launcher sends newer messages only to a sidecar that has sent `speaks`.

import Identity
import Primitives

/// The protocol level of a launcher or a sidecar. An addition that matters to the other side normally raises it by one.
package enum LaunchProtocolVersion {
    /// The protocol version that lets the launcher save descriptors for the next sidecar (`LauncherMessage.kept`), and lets the
    /// sidecar delay connection attempts (`.dials`). Also adds the sidecar's corresponding messages.
    package static let keeping: UInt64 = 1
    /// The protocol version that adds the notice before a program is stopped (`LauncherMessage.leave`), host ports opened on
    /// request (`.port`), and the sidecar's corresponding messages.
    package static let leaving: UInt64 = 2
    /// The protocol version that lets the sidecar pass or drop packets that the kernel holds back. Adds
    /// `LauncherMessage.packets`, and the sidecar's reply to that message.
    package static let judging: UInt64 = 3
    /// The protocol version that adds `SidecarMessage.handsOver`. With that message, the sidecar that serves a host's published
    /// ports asks the launcher to start its replacement.
    package static let handingOver: UInt64 = 4
    /// The protocol version that adds the messages about delivering an exited program's remaining data: `SidecarMessage.draining`
    /// and `.undelivered`, and `LauncherMessage.stopDraining`.
    package static let draining: UInt64 = 5
    /// The protocol version from which any sidecar, including a gateway, may ask for an HTTP process with `SidecarMessage.startHTTP`.
    package static let balancing: UInt64 = 6
    /// From this protocol version on, the launcher tries to give the workload's network routes for the IPv6 addresses that stand
    /// in for clients' real addresses (`SubstituteClientAddressPool.baseV6`).
    package static let substitutingIPv6: UInt64 = 7
    package static let own = substitutingIPv6

    /// The value that the runner attaches to SIGTERM with sigqueue(3), to make the launcher notify the workload's callers before
    /// stopping the program.
    package static let leaveValue = 0x6C65_6176
}

/// A message from the launcher to the sidecar.
package enum LauncherMessage: Hashable, Sendable {
    /// The first message. The sidecar fetches its certificate while the namespaces are built.
    case start(SidecarStartParameters)
    /// The network namespaces are ready. The attached descriptors are, in order: the workload's namespace (W), the sidecar's
    /// namespace (M; veth only), and the TAP device (if `hasTAP`).
    case network(SidecarNetworkSetup)
    /// Carries the host socket for a port that `publish` lists.
    case published
    /// The workload is running, with this process id on the host.
    case workload(processID: Int32)
    /// The workload has exited with this wait status, or never ran. The sidecar must close its flows and records, and exit.
    case finish(waitStatus: Int32)
    /// The launcher's `LaunchProtocolVersion`. Sent in reply to `SidecarMessage.speaks`, which carries the sidecar's version.
    case speaks(UInt64)
    /// Carries a descriptor that a previous sidecar saved under this name. All such messages precede `network`.
    case kept(String)
    /// Carries a descriptor from which the sidecar reads the workload's connection attempts and datagrams that found no listener.
    /// The kernel holds these packets in the sidecar's network namespace until the sidecar releases them.
    case dials
    /// Carries a descriptor that reports held packets: pings, multicast, and connections to the workload's own address that found
    /// no listener. The kernel holds these packets in the workload's network namespace (W) until the sidecar passes or drops
    /// them.
    case packets
    /// The program is about to get its stop signal. The sidecar must notify this instance's callers, and then reply with
    /// `SidecarMessage.left`.
    case leave
    /// The reply to `openPort`: either a `failure` of 0 with the socket attached, or an errno.
    case port(PortPublication, failure: Int32)
    /// Tells the sidecar to discard the program's bytes that are still undelivered after the `finish` message, and then to exit.
    case stopDraining
    /// The instance's directory was removed and created again, so the sidecar must recreate its files and sockets there.
    case rewriteFiles
    /// An unrecognized message from a newer launcher.
    case unknown
}

/// A message from the sidecar to the launcher.
package enum SidecarMessage: Hashable, Sendable {
    /// The sidecar has its certificate, and its name service and listeners are open, so the workload may start.
    case ready
    /// The sidecar can't serve this workload. If the workload isn't running yet, the launcher prints the text and exits with 125.
    case failed(String)
    /// Asks the launcher to start a node, because the sidecar has no connection to one.
    case needsNode
    /// Asks the launcher to start the user-space stack, replacing a running one. The sidecar itself may not execute programs. Two
    /// descriptors are attached: the stack's end of the channel, and the stack's log.
    case startStack
    /// Asks the launcher to terminate the process of the user-space TCP/IP stack unconditionally.
    case endStack
    /// Asks the launcher to start the process that runs scripts, replacing a running one. Two descriptors are attached: the new
    /// process's end of the channel, and its log.
    case startScripts
    /// Asks the launcher to terminate the process that runs scripts unconditionally.
    case endScripts
    /// Asks the launcher to start the state store's process, replacing a running one. Four descriptors are attached: the new
    /// process's end of the channel, its log, the replica's directory and the directory's lock.
    case startState
    /// Asks the launcher to terminate the state store's process unconditionally.
    case endState
    /// Asks the launcher to start the process that inspects HTTP requests, replacing a running one. Two descriptors are attached:
    /// the new process's end of the channel, and its log.
    case startHTTP
    /// A notice for the user at the terminal, if there is one. For example, the workload was denied something that an entry in
    /// its configuration could allow.
    case refused(String)
    /// The sidecar's `LaunchProtocolVersion`. Sent once, as the first message.
    case speaks(UInt64)
    /// Asks the launcher to save the attached descriptor under this name for the next sidecar, in case this one is killed.
    case keep(String)
    /// The descriptor saved under this name is no longer needed.
    case release(String)
    /// Releases the connection attempt or datagram with this number, which the kernel has been holding (see `LauncherMessage.dials`).
    case goOn(UInt32)
    /// Passes or drops the packet with this number, which the kernel is holding in the workload's network namespace.
    case verdict(UInt32, passes: Bool)
    /// The reply to `LauncherMessage.leave`: the workloads that call this instance have been notified that it is stopping.
    case left
    /// Asks the launcher for the socket of the host port that this `publish` entry names. Used by a sidecar that the launcher
    /// runs without a program, and by the sidecar of the workload that serves sites.
    case openPort(PortPublication)
    /// Tells the launcher that the sidecar still needs the host ports of these `publish` entries, and no others.
    case keepPorts([PortPublication])
    /// The sidecar couldn't serve a client that connected to a port opened by `mesh forward`.
    case clientRefused
    /// This gateway sidecar has stopped accepting clients, and will exit when its last client disconnects or a timeout expires.
    /// The launcher should start the next sidecar now, alongside this one.
    case handsOver
    /// The sidecar still has this many of the exited program's bytes to deliver, but holds nothing that a new launch of the
    /// workload would need. Sent every second after `LauncherMessage.finish`, once the sidecar has released the workload's name
    /// and state store.
    case draining(bytes: UInt64)
    /// Some of the program's last bytes weren't delivered. The launcher prints the text.
    case undelivered(String)
    /// An unrecognized message from a newer sidecar.
    case unknown
}

package struct SidecarStartParameters: Hashable, Sendable {
    /// The canonical encoding of the `WorkloadConfiguration`.
    package var configuration: [UInt8]
    package var instance: InstanceID
    /// The sidecar's sequence number within the instance. It starts at 1, and increases each time that the sidecar is replaced.
    package var incarnation: UInt64
    package var runtimeDirectory: String
    package var stateDirectory: String
    package var configDirectory: String
    /// The SHA-256 digest of the workload's executable; nil if the launcher couldn't read it.
    package var executableDigest: [UInt8]?
    /// The executable's interpreter, if it is a script.
    package var interpreter: ScriptInterpreter?
    /// The path of the config file, for `mesh reload`; nil if only flags were given.
    package var configurationPath: String?
    /// Whether this instance may run alongside an instance of the same name with a different config (`--join`).
    package var joins: Bool
    /// Whether the sidecar logs to standard error instead of its log file (`--log-stderr`).
    package var logsToStandardError: Bool
    /// The path of the mesh-sidecar executable, which also runs the sidecar's child processes.
    package var executable: String

    package init(
        configuration: [UInt8], instance: InstanceID, incarnation: UInt64, runtimeDirectory: String,
        stateDirectory: String, configDirectory: String, executableDigest: [UInt8]?,
        interpreter: ScriptInterpreter? = nil, configurationPath: String?, joins: Bool,
        logsToStandardError: Bool, executable: String
    ) {
        self.configuration = configuration
        self.instance = instance
        self.incarnation = incarnation
        self.runtimeDirectory = runtimeDirectory
        self.stateDirectory = stateDirectory
        self.configDirectory = configDirectory
        self.executableDigest = executableDigest
        self.interpreter = interpreter
        self.configurationPath = configurationPath
        self.joins = joins
        self.logsToStandardError = logsToStandardError
        self.executable = executable
    }
}

package struct SidecarNetworkSetup: Hashable, Sendable {
    /// The chosen datapath: `veth` or `slirp`, never `auto`.
    package var datapath: WorkloadConfiguration.Datapath
    package var hasTAP: Bool
    /// Whether both network namespaces have IPv6, which is possible only with `veth`.
    package var hasIPv6: Bool
    package init(datapath: WorkloadConfiguration.Datapath, hasTAP: Bool, hasIPv6: Bool) {
        self.datapath = datapath
        self.hasTAP = hasTAP
        self.hasIPv6 = hasIPv6
    }
}

/// How the user-space stack's process is started: `mesh-sidecar userland-stack DATAPATH ADDRESS`.
package enum StackProcessConstants {
    package static let library = "libslirp.so.0"
    /// The exit code of the user-space TCP/IP stack's process if it can't load libslirp (EX_UNAVAILABLE).
    package static let missingLibraryCode: Int32 = 69
    package static let subcommand = "userland-stack"
    package static let channelDescriptor: Int32 = 3
    package static let tapDescriptor: Int32 = 4
}

/// How the process that runs scripts is started: `mesh-sidecar scripts`.
package enum ScriptProcessConstants {
    package static let subcommand = "scripts"
    package static let channelDescriptor: Int32 = 3
}

/// How the process that inspects HTTP requests is started: `mesh-sidecar http`.
package enum HTTPProcessConstants {
    package static let subcommand: String = "http"
    package static let channelDescriptor: Int32 = 3
}

/// How the state store's process is started: `mesh-sidecar state`.
package enum StateProcessConstants {
    package static let subcommand = "state"
    package static let channelDescriptor: Int32 = 3
    package static let directoryDescriptor: Int32 = 4
    package static let lockDescriptor: Int32 = 5
    /// An empty frame that the launcher writes to the channel, to acknowledge the request to start this process. Launchers of
    /// earlier releases close the channel without writing this frame.
    package static let receipt: [UInt8] = [0, 0, 0, 0]
}

// MARK: - Encoding as an array of the message kind and its fields

extension LauncherMessage {
    package func encoded() -> [UInt8] {
        switch self {
        case .start(let start):
            CBOR.array([
                .unsigned(1), .bytes(start.configuration), .bytes(start.instance.bytes),
                .unsigned(start.incarnation), .text(start.runtimeDirectory), .text(start.stateDirectory),
                .text(start.configDirectory), start.executableDigest.map { .bytes($0) } ?? .null,
                start.configurationPath.map { .text($0) } ?? .null, .bool(start.joins),
                .bool(start.logsToStandardError), .text(start.executable),
                start.interpreter?.item ?? .null,
            ]).encoded()
        case .network(let network):
            CBOR.array([
                .unsigned(2), .text(network.datapath.rawValue), .bool(network.hasTAP),
                .bool(network.hasIPv6),
            ]).encoded()
        case .workload(let processID):
            CBOR.array([.unsigned(3), .unsignedBitPattern(of: processID)]).encoded()
        case .finish(let status):
            CBOR.array([.unsigned(4), .unsignedBitPattern(of: status)]).encoded()
        case .published: CBOR.array([.unsigned(5)]).encoded()
        case .speaks(let version): CBOR.array([.unsigned(6), .unsigned(version)]).encoded()
        case .kept(let name): CBOR.array([.unsigned(7), .text(name)]).encoded()
        case .dials: CBOR.array([.unsigned(8)]).encoded()
        case .packets: CBOR.array([.unsigned(105)]).encoded()
        case .stopDraining: CBOR.array([.unsigned(150)]).encoded()
        case .rewriteFiles: CBOR.array([.unsigned(151)]).encoded()
        case .leave: CBOR.array([.unsigned(70)]).encoded()
        case .port(let line, let failure):
            CBOR.array([.unsigned(71), line.item, .unsignedBitPattern(of: failure)]).encoded()
        case .unknown: CBOR.array([.unsigned(0)]).encoded()
        }
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, of: "launcher message")
        switch kind {
        case 1: self = .start(try SidecarStartParameters(fields))
        case 2:
            let network = try SidecarNetworkSetup(
                datapath: fields.enumCase(0), hasTAP: fields.bool(1), hasIPv6: fields.bool(2))
            try fields.require(network.datapath != .auto, "network")
            self = .network(network)
        case 3: self = .workload(processID: try fields.int32FromBitPattern(0, "processID"))
        case 4: self = .finish(waitStatus: try fields.int32FromBitPattern(0, "waitStatus"))
        case 5: self = .published
        case 6: self = .speaks(try fields.unsigned(0, "version"))
        case 7: self = .kept(try fields.text(0, "name"))
        case 8: self = .dials
        case 105: self = .packets
        case 150: self = .stopDraining
        case 151: self = .rewriteFiles
        case 70: self = .leave
        case 71:
            self = try .port(
                PortPublication(fields.item(0)), failure: fields.int32FromBitPattern(1, "failure"))
        default: self = .unknown
        }
    }
}

extension SidecarStartParameters {
    fileprivate init(_ fields: CBORFields) throws(CBORError) {
        try fields.require(fields.count >= 12)
        configuration = try fields.bytes(0)
        instance = try fields.bytes(1, as: InstanceID.init)
        incarnation = try fields.unsigned(2)
        runtimeDirectory = try fields.text(3)
        stateDirectory = try fields.text(4)
        configDirectory = try fields.text(5)
        executableDigest = fields[6]?.asBytes
        configurationPath = fields[7]?.asText
        joins = try fields.bool(8)
        logsToStandardError = try fields.bool(9)
        executable = try fields.text(10)
        interpreter = try fields.optionalValue(11, as: ScriptInterpreter.init)
    }
}

extension SidecarMessage {
    package func encoded() -> [UInt8] {
        let parts: [CBOR] =
            switch self {
            case .ready: [.unsigned(1)]
            case .failed(let why): [.unsigned(2), .text(why)]
            case .needsNode: [.unsigned(3)]
            case .startStack: [.unsigned(4)]
            case .endStack: [.unsigned(5)]
            case .startScripts: [.unsigned(6)]
            case .endScripts: [.unsigned(7)]
            case .refused(let what): [.unsigned(8), .text(what)]
            case .speaks(let version): [.unsigned(9), .unsigned(version)]
            case .keep(let name): [.unsigned(10), .text(name)]
            case .release(let name): [.unsigned(11), .text(name)]
            case .goOn(let number): [.unsigned(12), .unsigned(UInt64(number))]
            case .verdict(let number, let passes): [.unsigned(105), .unsigned(UInt64(number)), .bool(passes)]
            case .left: [.unsigned(70)]
            case .openPort(let line): [.unsigned(71), line.item]
            case .keepPorts(let lines): [.unsigned(72)] + lines.map(\.item)
            case .clientRefused: [.unsigned(73)]
            case .handsOver: [.unsigned(130)]
            case .startState: [.unsigned(140)]
            case .endState: [.unsigned(141)]
            case .startHTTP: [.unsigned(160)]
            case .draining(let bytes): [.unsigned(150), .unsigned(bytes)]
            case .undelivered(let text): [.unsigned(151), .text(text)]
            case .unknown: [.unsigned(0)]
            }
        return CBOR.array(parts).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, of: "sidecar message")
        switch kind {
        case 1: self = .ready
        case 2: self = .failed(try fields.text(0))
        case 3: self = .needsNode
        case 4: self = .startStack
        case 5: self = .endStack
        case 6: self = .startScripts
        case 7: self = .endScripts
        case 8: self = .refused(try fields.text(0))
        case 9: self = .speaks(try fields.unsigned(0))
        case 10: self = .keep(try fields.text(0))
        case 11: self = .release(try fields.text(0))
        case 12: self = .goOn(UInt32(truncatingIfNeeded: try fields.unsigned(0)))
        case 105:
            self = .verdict(UInt32(truncatingIfNeeded: try fields.unsigned(0)), passes: fields.isTrue(1))
        case 70: self = .left
        case 71: self = .openPort(try PortPublication(fields.elements.last ?? .null))
        case 72: self = .keepPorts(try fields.elements.map(PortPublication.init))
        case 73: self = .clientRefused
        case 130: self = .handsOver
        case 140: self = .startState
        case 141: self = .endState
        case 160: self = .startHTTP
        case 150: self = .draining(bytes: try fields.unsigned(0))
        case 151: self = .undelivered(try fields.text(0))
        default: self = .unknown
        }
    }
}
