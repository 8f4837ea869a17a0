// The messages between the sidecar and its state process. The sidecar treats the process's reports as untrusted. The sidecar
// leaves the parsing of client data to that process, and its core authorizes each message for a replica or channel.

import Primitives
import ReplicatedState
import SidecarProtocol
import Workloads

/// The settings that the state process receives, which are all that it knows about its workload.
struct StateStoreProcessSettings: Equatable, Sendable {
    /// The workload's name, as `namespace/name`.
    var workload: String
    /// The data directory's path on the host, for use in messages.
    var path: String
    var replica: [UInt8]
    var group: StateGroupID
    /// The ID that this group of replicas, and so its files, would have under the other consistency mode. That mode is strong
    /// consistency if this replica uses eventual consistency, and vice versa.
    var otherGroup: StateGroupID
    var configuration: WorkloadConfiguration.StateStoreSettings
    /// The address to which clients connect.
    var address: String
    var isStrong: Bool
    /// The ID of the Raft group that this replica creates if its data directory is empty. Nil if the replica only joins an
    /// existing group.
    var founds: UInt64?
    /// Whether the replica's workload was launched with `--join`, and isn't kept running by `mesh apply`. Such a replica might
    /// run alongside the other replicas for only a short time.
    var isGuest: Bool
    /// Whether the replica is a witness, which votes in a strongly consistent state but stores none of its data.
    var isWitness: Bool
}

/// A request from the sidecar to its state process.
enum StateProcessRequest: Equatable {
    /// Supplies the settings. Sent once, as the first request.
    case begin(StateStoreProcessSettings)
    /// Accept clients on the attached listening socket.
    case listen
    /// Serve the attached connection, which the user-space network stack has accepted.
    case adopt(from: String)
    case replicaUp(InstanceID)
    case replicaDown(InstanceID)
    case received([UInt8], from: InstanceID)
    /// Deliver to the local subscribers a pub/sub message that another workload has published on `channel`.
    case hear(channel: [UInt8], text: [UInt8])
    /// Tells the state process whether any other workload subscribes to this workload's pub/sub channels.
    case watch(Bool)
    /// Requests a `StateProcessReport.role` reply, which is sent after all earlier requests have been handled.
    case role
    /// Announces that the process will be stopped soon.
    case leave
    /// Flush everything to disk and exit.
    case close
}

/// A report from the state process to its sidecar.
enum StateProcessReport: Equatable {
    /// The first report, unless the sandbox can't be entered. Sent before the process reads any input. The format of this report
    /// is the same in all releases.
    case began(version: UInt64, process: UInt64, confinementFailures: UInt64)
    case send([UInt8], to: InstanceID)
    case published(channel: [UInt8], text: [UInt8])
    /// The state store has finished loading its files.
    case opened
    /// True when this replica becomes the Raft leader. False when it becomes a follower, or when it is leaving and the other
    /// replicas no longer need it.
    case leads(Bool)
    /// A message to show to the user at the terminal.
    case told(String)
    /// Why a strongly consistent state isn't responding or may stop soon, or nil if it is healthy.
    case troubled(RaftGroupProblem?)
    /// The state store has failed, and the process is exiting.
    case failed(String)
    case log(LogLevel, String)
    case role(String?)
    /// Asks for the process that runs scripts to be started. The descriptor for that process's end of the channel is attached.
    case startScripts
    case endScripts
    /// Sent every second while the process is busy, so that an exiting sidecar keeps waiting for it.
    case working

    /// The protocol version of requests and reports. The launcher starts the installed executable, which may be a different
    /// release from the sidecar.
    static let version: UInt64 = 1
}

extension StateProcessRequest {
    var frame: ChildProcessChannel.Frame {
        switch self {
        case .begin(let settings): .init(1, settings.fields)
        case .listen: .init(2)
        case .adopt(let address): .init(3, [encodeTextField(address)])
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

    init(_ frame: ChildProcessChannel.Frame) throws(ChildProcessChannel.MalformedFrameError) {
        let fields = frame.fields
        self =
            switch (frame.kind, fields.count) {
            case (1, 14): .begin(try StateStoreProcessSettings(fields))
            case (2, 0): .listen
            case (3, 1): .adopt(from: sanitizedText(fields[0]))
            case (4, 1): .replicaUp(try unwrapOrThrow(InstanceID(fields[0])))
            case (5, 1): .replicaDown(try unwrapOrThrow(InstanceID(fields[0])))
            case (6, 2): .received(fields[1], from: try unwrapOrThrow(InstanceID(fields[0])))
            case (7, 2): .hear(channel: fields[0], text: fields[1])
            case (8, 0...1): .watch(!fields.isEmpty)
            case (9, 0): .role
            case (10, 0): .leave
            case (11, 0): .close
            default: throw ChildProcessChannel.MalformedFrameError()
            }
    }
}

extension StateProcessReport {
    var frame: ChildProcessChannel.Frame {
        switch self {
        case .began(let version, let process, let failures):
            .init(1, [version, process, failures].map { encodeTextField(String($0)) })
        // Truncate to one byte over the limit, so that the sidecar still detects an oversized message.
        case .send(let message, let replica):
            .init(2, [replica.bytes, truncated(message, to: Limits.stateMessageBytesMaximum + 1)])
        case .published(let channel, let text):
            .init(
                3,
                [
                    truncated(channel, to: Limits.channelNameBytesMaximum + 1),
                    truncated(text, to: Limits.channelMessageBytesMaximum + 1),
                ])
        case .opened: .init(4)
        case .leads(let leads): .init(5, leads ? [[]] : [])
        case .told(let text): .init(6, [encodeTextField(text)])
        case .troubled(let trouble):
            .init(
                7,
                trouble.map {
                    [encodeTextField($0.kind.rawValue), encodeTextField($0.text), encodeTextField($0.fix)]
                } ?? [])
        case .failed(let why): .init(8, [encodeTextField(why)])
        case .log(let level, let text): .init(9, [encodeTextField(level.rawValue), encodeTextField(text)])
        case .role(let role): .init(10, role.map { [encodeTextField($0)] } ?? [])
        case .startScripts: .init(11)
        case .endScripts: .init(12)
        case .working: .init(13)
        }
    }

    init(_ frame: ChildProcessChannel.Frame) throws(ChildProcessChannel.MalformedFrameError) {
        let fields = frame.fields
        self =
            switch (frame.kind, fields.count) {
            case (1, 3...):
                .began(
                    version: try decodeNumberField(fields[0]), process: try decodeNumberField(fields[1]),
                    confinementFailures: try decodeNumberField(fields[2]))
            case (2, 2): .send(fields[1], to: try unwrapOrThrow(InstanceID(fields[0])))
            case (3, 2): .published(channel: fields[0], text: fields[1])
            case (4, 0): .opened
            case (5, 0...1): .leads(!fields.isEmpty)
            case (6, 1): .told(sanitizedText(fields[0]))
            case (7, 0): .troubled(nil)
            case (7, 3):
                .troubled(
                    RaftGroupProblem(
                        kind: try unwrapOrThrow(RaftGroupProblem.Kind(rawValue: sanitizedText(fields[0]))),
                        text: sanitizedText(fields[1]),
                        fix: sanitizedText(fields[2])))
            case (8, 1): .failed(sanitizedText(fields[0]))
            case (9, 2):
                .log(
                    try unwrapOrThrow(LogLevel(rawValue: sanitizedText(fields[0]))), sanitizedText(fields[1]))
            case (10, 0...1): .role(fields.first.map(sanitizedText))
            case (11, 0): .startScripts
            case (12, 0): .endScripts
            case (13, 0): .working
            default: throw ChildProcessChannel.MalformedFrameError()
            }
    }
}

extension StateStoreProcessSettings {
    fileprivate var fields: [[UInt8]] {
        let words: [String] = [
            workload, path, address, configuration.fsync.rawValue, configuration.conditional.rawValue,
            String(configuration.memory), String(configuration.replicas), founds.map { String($0) } ?? "",
            String(isStrong), String(isGuest), String(isWitness),
        ]
        return words.map(encodeTextField) + [replica, group.bytes, otherGroup.bytes]
    }

    fileprivate init(_ fields: [[UInt8]]) throws(ChildProcessChannel.MalformedFrameError) {
        let words: [String] = fields.map(sanitizedText)
        var configuration = WorkloadConfiguration.StateStoreSettings()
        configuration.fsync = try unwrapOrThrow(
            WorkloadConfiguration.StateStoreSettings.DiskFlushPolicy(rawValue: words[3]))
        configuration.conditional = try unwrapOrThrow(
            WorkloadConfiguration.StateStoreSettings.LocallyAtomicCommandPolicy(rawValue: words[4]))
        configuration.memory = try decodeNumberField(fields[5])
        configuration.replicas = try decodeNumberField(fields[6])
        self.init(
            workload: words[0], path: words[1], replica: fields[11],
            group: try unwrapOrThrow(StateGroupID(fields[12])),
            otherGroup: try unwrapOrThrow(StateGroupID(fields[13])), configuration: configuration,
            address: words[2],
            isStrong: words[8] == "true", founds: UInt64(words[7]), isGuest: words[9] == "true",
            isWitness: words[10] == "true")
    }
}

private func encodeTextField(_ text: String) -> [UInt8] { Array(text.utf8.prefix(Limits.stateTextMaximum)) }

private func truncated(_ bytes: [UInt8], to count: Int) -> [UInt8] {
    bytes.count > count ? Array(bytes[..<count]) : bytes
}

/// Decodes a field as truncated text. ASCII control characters are replaced with spaces to protect log lines and terminals.
private func sanitizedText(_ field: [UInt8]) -> String {
    String(
        decoding: field.prefix(Limits.stateTextMaximum).map { $0 < 32 || $0 == 127 ? 32 : $0 }, as: UTF8.self)
}

private func decodeNumberField(_ field: [UInt8]) throws(ChildProcessChannel.MalformedFrameError) -> UInt64 {
    try unwrapOrThrow(UInt64(sanitizedText(field)))
}

private func unwrapOrThrow<Value>(_ value: Value?) throws(ChildProcessChannel.MalformedFrameError) -> Value {
    guard let value else { throw ChildProcessChannel.MalformedFrameError() }
    return value
}

extension Limits {
    /// The maximum size of a text field in messages between the sidecar and its state process.
    static let stateTextMaximum = 8192
}
