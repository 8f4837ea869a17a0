// The messages between launcher and sidecar, over the SOCK_SEQPACKET socket that the sidecar finds as descriptor 3. One message a
// packet; descriptors ride beside it (SCM_RIGHTS).
//
// A launcher lives as long as its program, and its sidecars are those that are installed when they start. So either side may
// be newer than the other, and passes over fields and messages that it doesn't know. The first release doesn't: it counts
// the fields of messages 1 to 8, and its sidecar ends at a message that it doesn't know. So those eight keep the fields that
// they have, and a launcher says what is new only to a sidecar that has said `speaks`.

import Identity
import Primitives

/// The protocol level of a launcher or a sidecar. Each addition that matters to the other side raises it by one.
package enum LaunchProtocolLevel {
    /// `LauncherMessage.kept` and `.dials`, with what the sidecar says to them.
    package static let keeping: UInt64 = 1
    /// `LauncherMessage.leave` and `.port`, with what the sidecar says to them.
    package static let leaving: UInt64 = 2
    /// `LauncherMessage.packets`, with what the sidecar says to it.
    package static let judging: UInt64 = 3
    /// `SidecarMessage.handsOver`.
    package static let handingOver: UInt64 = 4
    /// `SidecarMessage.draining` and `.undelivered`, and `LauncherMessage.stopDraining`.
    package static let draining: UInt64 = 5
    /// `SidecarMessage.startHTTP`, also for a gateway that later hands over.
    package static let balancing: UInt64 = 6
    /// The workload's network has routes for `SubstituteAddresses.baseV6`.
    package static let substitutingIPv6: UInt64 = 7
    package static let own = substitutingIPv6

    /// The value of a queued SIGTERM by which a runner asks a launcher to tell the callers first.
    package static let leaveValue = 0x6C65_6176
}

/// From the launcher to the sidecar.
package enum LauncherMessage: Hashable, Sendable {
    /// The first message. The sidecar fetches its certificate while the namespaces are built.
    case start(SidecarStart)
    /// The namespaces are ready. Descriptors beside it, in this order: W, M (veth only), TAP (where
    /// `hasTAP`).
    case network(SidecarNetwork)
    /// Carries a socket of the host that `publish` names.
    case published
    /// The workload runs, under this process id of the host.
    case workload(processID: Int32)
    /// The workload has ended with this wait status, or never ran: close the flows and the records, exit.
    case finish(waitStatus: Int32)
    /// The answer to the sidecar's `speaks`.
    case speaks(UInt64)
    /// An attached descriptor that an earlier sidecar kept under this name. All such messages come before `network`.
    case kept(String)
    /// The workload's connections and datagrams that find no listener are held in M, and reported on the attached descriptor.
    case dials
    /// Pings, multicast and calls to the own address that find no listener are held in W, and reported on the attached
    /// descriptor.
    case packets
    /// The program is about to get its stop signal: tell the callers, and say `left`.
    case leave
    /// The answer to `openPort`: 0 and the socket beside it, or an errno.
    case port(Publication, failure: Int32)
    /// Give up the bytes that haven't been delivered since `finish`, and exit.
    case stopDraining
    /// The instance's directory was removed and made again, so the sidecar's files and sockets are missing there.
    case rewriteFiles
    /// A message of a newer launcher.
    case unknown
}

/// From the sidecar to the launcher.
package enum SidecarMessage: Hashable, Sendable {
    /// Certificate at hand, name service and listeners open: the workload may run.
    case ready
    /// The sidecar can't serve this workload. The launcher prints the text and ends with 125.
    case failed(String)
    /// The certificate is due, and no node answers: start one.
    case needsNode
    /// Start the user-space stack, in place of one that runs. Descriptors beside it: the stack's end of its
    /// channel, and its log. The sidecar itself may execute nothing.
    case startStack
    /// End the user-space stack, whatever it is doing.
    case endStack
    /// Start the process that runs scripts, in place of one that runs. Descriptors beside it: its end of its
    /// channel, and its log.
    case startScripts
    /// End the process that runs scripts, whatever it is doing.
    case endScripts
    /// Start the state's process, in place of one that runs. Descriptors beside it: its end of its channel, its log,
    /// the replica's directory, and the directory's lock.
    case startState
    /// End the state's process, whatever it is doing.
    case endState
    /// Start the process that inspects HTTP requests, replacing a running one. Its channel and its log are attached.
    case startHTTP
    /// The workload was refused something that a line of its configuration would allow: for the person at
    /// the terminal, where there is one.
    case refused(String)
    /// The sidecar's `LaunchProtocolLevel`; sent first, and once.
    case speaks(UInt64)
    /// Keep the descriptor beside it for the next sidecar, should this one be killed.
    case keep(String)
    /// The descriptor kept under this name is no longer needed.
    case release(String)
    /// Let a held connection or datagram (`LauncherMessage.dials`) go on, by its number.
    case goOn(UInt32)
    /// Let a packet that is held in W go on, or drop it.
    case verdict(UInt32, passes: Bool)
    /// All callers know that this instance leaves.
    case left
    /// A launch without a program needs the host's socket for this line of `publish`.
    case openPort(Publication)
    /// The sidecar needs only the sockets of these lines.
    case keepPorts([Publication])
    /// A client of `mesh forward` wasn't served.
    case clientRefused
    /// A gateway accepts no more clients, and ends with its last one. The next one is to start beside it.
    case handsOver
    /// The sidecar is still delivering this many bytes after `finish`, and holds nothing that a successor needs. Sent every second.
    case draining(bytes: UInt64)
    /// Some of the program's last bytes weren't delivered. The launcher prints the text.
    case undelivered(String)
    /// A message of a newer sidecar.
    case unknown
}

package struct SidecarStart: Hashable, Sendable {
    /// Canonical form of the `WorkloadConfiguration`.
    package var configuration: [UInt8]
    package var instance: InstanceID
    /// 1 at first, one more for each replacement of a sidecar under its workload.
    package var incarnation: UInt64
    package var runtimeDirectory: String
    package var stateDirectory: String
    package var configDirectory: String
    /// SHA-256 of the executable, where the launcher could read it.
    package var executableDigest: [UInt8]?
    /// The executable's interpreter, if it is a script.
    package var interpreter: ScriptInterpreter?
    /// The config file, for `mesh reload`; nil where only flags were given.
    package var configurationPath: String?
    /// `--join`: another instance of the name may run beside this one with another config.
    package var joins: Bool
    /// `--log-stderr`.
    package var logsToStandardError: Bool
    /// Where mesh-sidecar lies, for its own child processes.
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

package struct SidecarNetwork: Hashable, Sendable {
    /// `veth` or `slirp`, never `auto`.
    package var datapath: WorkloadConfiguration.Datapath
    package var hasTAP: Bool
    /// Both namespaces speak IPv6; on `veth` only.
    package var hasIPv6: Bool
    package init(datapath: WorkloadConfiguration.Datapath, hasTAP: Bool, hasIPv6: Bool) {
        self.datapath = datapath
        self.hasTAP = hasTAP
        self.hasIPv6 = hasIPv6
    }
}

/// How the user-space stack's process is started: `mesh-sidecar userland-stack DATAPATH ADDRESS`.
package enum StackLaunch {
    package static let library = "libslirp.so.0"
    /// The stack ends with this code if it can't load the library: EX_UNAVAILABLE.
    package static let missingLibraryCode: Int32 = 69
    package static let subcommand = "userland-stack"
    package static let channelDescriptor: Int32 = 3
    package static let tapDescriptor: Int32 = 4
}

/// How the process that runs scripts is started: `mesh-sidecar scripts`.
package enum ScriptLaunch {
    package static let subcommand = "scripts"
    package static let channelDescriptor: Int32 = 3
}

/// How the process that inspects HTTP requests is started: `mesh-sidecar http`.
package enum HTTPLaunch {
    package static let subcommand: String = "http"
    package static let channelDescriptor: Int32 = 3
}

/// How the state's process is started: `mesh-sidecar state`.
package enum StateLaunch {
    package static let subcommand = "state"
    package static let channelDescriptor: Int32 = 3
    package static let directoryDescriptor: Int32 = 4
    package static let lockDescriptor: Int32 = 5
    /// An empty frame that the launcher writes to the channel. An earlier launcher closes the channel without it.
    package static let receipt: [UInt8] = [0, 0, 0, 0]
}

// MARK: - Encoding: an array of kind and fields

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
            CBOR.array([.unsigned(3), .bitPattern(processID)]).encoded()
        case .finish(let status):
            CBOR.array([.unsigned(4), .bitPattern(status)]).encoded()
        case .published: CBOR.array([.unsigned(5)]).encoded()
        case .speaks(let version): CBOR.array([.unsigned(6), .unsigned(version)]).encoded()
        case .kept(let name): CBOR.array([.unsigned(7), .text(name)]).encoded()
        case .dials: CBOR.array([.unsigned(8)]).encoded()
        case .packets: CBOR.array([.unsigned(105)]).encoded()
        case .stopDraining: CBOR.array([.unsigned(150)]).encoded()
        case .rewriteFiles: CBOR.array([.unsigned(151)]).encoded()
        case .leave: CBOR.array([.unsigned(70)]).encoded()
        case .port(let line, let failure):
            CBOR.array([.unsigned(71), line.item, .bitPattern(failure)]).encoded()
        case .unknown: CBOR.array([.unsigned(0)]).encoded()
        }
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.message(bytes, of: "launcher message")
        switch kind {
        case 1: self = .start(try SidecarStart(fields))
        case 2:
            let network = try SidecarNetwork(
                datapath: fields.choice(0), hasTAP: fields.bool(1), hasIPv6: fields.bool(2))
            try fields.require(network.datapath != .auto, "network")
            self = .network(network)
        case 3: self = .workload(processID: try fields.bitPattern(0, "processID"))
        case 4: self = .finish(waitStatus: try fields.bitPattern(0, "waitStatus"))
        case 5: self = .published
        case 6: self = .speaks(try fields.unsigned(0, "version"))
        case 7: self = .kept(try fields.text(0, "name"))
        case 8: self = .dials
        case 105: self = .packets
        case 150: self = .stopDraining
        case 151: self = .rewriteFiles
        case 70: self = .leave
        case 71: self = try .port(Publication(fields.item(0)), failure: fields.bitPattern(1, "failure"))
        default: self = .unknown
        }
    }
}

extension SidecarStart {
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
        interpreter = try fields.unlessNull(11, as: ScriptInterpreter.init)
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
        let (kind, fields) = try CBORFields.message(bytes, of: "sidecar message")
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
        case 71: self = .openPort(try Publication(fields.elements.last ?? .null))
        case 72: self = .keepPorts(try fields.elements.map(Publication.init))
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
