// The messages between the sidecar and the state's process. The sidecar doesn't trust a report: it parses none of a
// client's bytes, and the core decides on each message for a replica or a channel.

import Primitives
import ReplicatedState
import SidecarProtocol
import Workloads

/// Everything that the state's process knows of its workload.
struct StateSettings: Equatable, Sendable {
    /// `namespace/name`.
    var workload: String
    /// The directory as people find it, for messages.
    var path: String
    var replica: [UInt8]
    var group: StateGroup
    /// The group that files of the workload's other kind of state bear.
    var otherGroup: StateGroup
    var configuration: WorkloadConfiguration.State
    /// The address that clients dial.
    var address: String
    var isStrong: Bool
    /// The strong state's group that this replica begins, if its directory is empty.
    var founds: UInt64?
    /// The replica runs beside others, maybe only briefly.
    var isGuest: Bool
    /// The replica votes in a strong state, but holds none of its data.
    var isWitness: Bool
}

/// From the sidecar to the state's process.
enum StateRequest: Equatable {
    /// Sent first, and once.
    case begin(StateSettings)
    /// Comes with a listening socket.
    case listen
    /// Comes with a connection that the user-space stack has accepted.
    case adopt(from: String)
    case replicaUp(InstanceID)
    case replicaDown(InstanceID)
    case received([UInt8], from: InstanceID)
    /// Another workload has published this.
    case hear(channel: [UInt8], text: [UInt8])
    /// Whether other workloads subscribe.
    case watch(Bool)
    /// `StateProcessReport.role` answers it, once all requests before it are handled.
    case role
    /// The process is to end soon.
    case leave
    /// Write everything to the disk, and end.
    case close
}

/// From the state's process to the sidecar.
enum StateProcessReport: Equatable {
    /// First, before the process has read anything. It keeps this form in all releases.
    case began(version: UInt64, process: UInt64, confinementFailures: UInt64)
    case send([UInt8], to: InstanceID)
    case published(channel: [UInt8], text: [UInt8])
    /// Everything on the disk has been read.
    case opened
    /// The other replicas depend on this one, or don't any more.
    case leads(Bool)
    /// For the person at the terminal.
    case told(String)
    /// Why a strong state doesn't answer, or may stop soon; nil: it answers.
    case troubled(GroupTrouble?)
    /// The state can't be served, and the process ends.
    case failed(String)
    case log(LogLevel, String)
    case role(String?)
    /// Comes with the channel of the process that runs scripts.
    case startScripts
    case endScripts
    /// Sent each second in which the process computes, so that a sidecar that ends waits for it.
    case working

    /// The version of both enums. The launcher starts the installed executable, which may be of another release than the sidecar.
    static let version: UInt64 = 1
}

extension StateRequest {
    var frame: ChildChannel.Frame {
        switch self {
        case .begin(let settings): .init(1, settings.fields)
        case .listen: .init(2)
        case .adopt(let address): .init(3, [field(address)])
        case .replicaUp(let replica): .init(4, [replica.bytes])
        case .replicaDown(let replica): .init(5, [replica.bytes])
        case .received(let message, let replica): .init(6, [replica.bytes, message])
        case .hear(let channel, let text): .init(7, [channel, text])
        case .watch(let isWatched): .init(8, isWatched ? [[]] : [])
        case .role: .init(9)
        case .leave: .init(10)
        case .close: .init(11)
        }
    }

    init(_ frame: ChildChannel.Frame) throws(ChildChannel.Malformed) {
        let fields = frame.fields
        self =
            switch (frame.kind, fields.count) {
            case (1, 14): .begin(try StateSettings(fields))
            case (2, 0): .listen
            case (3, 1): .adopt(from: line(fields[0]))
            case (4, 1): .replicaUp(try valid(InstanceID(fields[0])))
            case (5, 1): .replicaDown(try valid(InstanceID(fields[0])))
            case (6, 2): .received(fields[1], from: try valid(InstanceID(fields[0])))
            case (7, 2): .hear(channel: fields[0], text: fields[1])
            case (8, 0...1): .watch(!fields.isEmpty)
            case (9, 0): .role
            case (10, 0): .leave
            case (11, 0): .close
            default: throw ChildChannel.Malformed()
            }
    }
}

extension StateProcessReport {
    var frame: ChildChannel.Frame {
        switch self {
        case .began(let version, let process, let failures):
            .init(1, [version, process, failures].map { field(String($0)) })
        // Truncated to one byte over the limit, so that the sidecar counts it as too long.
        case .send(let message, let replica):
            .init(2, [replica.bytes, cut(message, to: Limits.stateMessageBytesMaximum + 1)])
        case .published(let channel, let text):
            .init(
                3,
                [
                    cut(channel, to: Limits.channelNameBytesMaximum + 1),
                    cut(text, to: Limits.channelMessageBytesMaximum + 1),
                ])
        case .opened: .init(4)
        case .leads(let leads): .init(5, leads ? [[]] : [])
        case .told(let text): .init(6, [field(text)])
        case .troubled(let trouble):
            .init(7, trouble.map { [field($0.kind.rawValue), field($0.text), field($0.fix)] } ?? [])
        case .failed(let why): .init(8, [field(why)])
        case .log(let level, let text): .init(9, [field(level.rawValue), field(text)])
        case .role(let role): .init(10, role.map { [field($0)] } ?? [])
        case .startScripts: .init(11)
        case .endScripts: .init(12)
        case .working: .init(13)
        }
    }

    init(_ frame: ChildChannel.Frame) throws(ChildChannel.Malformed) {
        let fields = frame.fields
        self =
            switch (frame.kind, fields.count) {
            case (1, 3...):
                .began(
                    version: try number(fields[0]), process: try number(fields[1]),
                    confinementFailures: try number(fields[2]))
            case (2, 2): .send(fields[1], to: try valid(InstanceID(fields[0])))
            case (3, 2): .published(channel: fields[0], text: fields[1])
            case (4, 0): .opened
            case (5, 0...1): .leads(!fields.isEmpty)
            case (6, 1): .told(line(fields[0]))
            case (7, 0): .troubled(nil)
            case (7, 3):
                .troubled(
                    GroupTrouble(
                        kind: try valid(GroupTrouble.Kind(rawValue: line(fields[0]))), text: line(fields[1]),
                        fix: line(fields[2])))
            case (8, 1): .failed(line(fields[0]))
            case (9, 2): .log(try valid(LogLevel(rawValue: line(fields[0]))), line(fields[1]))
            case (10, 0...1): .role(fields.first.map(line))
            case (11, 0): .startScripts
            case (12, 0): .endScripts
            case (13, 0): .working
            default: throw ChildChannel.Malformed()
            }
    }
}

extension StateSettings {
    fileprivate var fields: [[UInt8]] {
        let words: [String] = [
            workload, path, address, configuration.fsync.rawValue, configuration.conditional.rawValue,
            String(configuration.memory), String(configuration.replicas), founds.map { String($0) } ?? "",
            String(isStrong), String(isGuest), String(isWitness),
        ]
        return words.map(field) + [replica, group.bytes, otherGroup.bytes]
    }

    fileprivate init(_ fields: [[UInt8]]) throws(ChildChannel.Malformed) {
        let words: [String] = fields.map(line)
        var configuration = WorkloadConfiguration.State()
        configuration.fsync = try valid(WorkloadConfiguration.State.Fsync(rawValue: words[3]))
        configuration.conditional = try valid(WorkloadConfiguration.State.Conditional(rawValue: words[4]))
        configuration.memory = try number(fields[5])
        configuration.replicas = try number(fields[6])
        self.init(
            workload: words[0], path: words[1], replica: fields[11], group: try valid(StateGroup(fields[12])),
            otherGroup: try valid(StateGroup(fields[13])), configuration: configuration, address: words[2],
            isStrong: words[8] == "true", founds: UInt64(words[7]), isGuest: words[9] == "true",
            isWitness: words[10] == "true")
    }
}

private func field(_ text: String) -> [UInt8] { Array(text.utf8.prefix(Limits.stateTextMaximum)) }

private func cut(_ bytes: [UInt8], to count: Int) -> [UInt8] {
    bytes.count > count ? Array(bytes[..<count]) : bytes
}

/// Text without the bytes that would end a line, or trick a terminal.
private func line(_ field: [UInt8]) -> String {
    String(
        decoding: field.prefix(Limits.stateTextMaximum).map { $0 < 32 || $0 == 127 ? 32 : $0 }, as: UTF8.self)
}

private func number(_ field: [UInt8]) throws(ChildChannel.Malformed) -> UInt64 {
    try valid(UInt64(line(field)))
}

private func valid<Value>(_ value: Value?) throws(ChildChannel.Malformed) -> Value {
    guard let value else { throw ChildChannel.Malformed() }
    return value
}

extension Limits {
    /// Bytes of a text between sidecar and state.
    static let stateTextMaximum = 8192
}
