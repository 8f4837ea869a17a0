// Messages between the launcher's own processes. All run the same executable.

import Primitives
import Workloads

/// A message to the launcher from the builder, the short-lived process that creates the network namespaces.
enum BuilderToLauncherMessage: Equatable {
    /// The network namespaces are ready. The message carries up to three descriptors: the workload's namespace, the namespace at
    /// mesh's end of the veth pair (only with the `veth` datapath), and the TAP device (if any).
    case network(SidecarNetworkSetup)
    /// Carries a netlink socket that is used to queue the workload's connection attempts. The socket belongs to the network
    /// namespace in which mesh listens for those connections.
    case dials
    /// Carries a netlink socket of the workload's network namespace, used to queue packets there.
    case packets
    case initial(processID: Int32)
    case failed(String)
}

/// A message to the launcher from init, or from the workload's process before its exec.
enum InitToLauncherMessage: Equatable {
    /// The workload's process is ready to exec. The process sends this message itself, so that the kernel reports the process's
    /// PID to the launcher.
    case prepared
    case failed(String)
    case notExecuted(code: Int32)
    case stopped(signal: Int32)
    case continued
    case ended(waitStatus: Int32)
}

/// A command from the launcher to init.
enum LauncherToInitCommand: Equatable {
    /// Forward a signal that the launcher received. `value` is set if the signal was sent with sigqueue(3).
    case forward(signal: Int32, value: Int64?)
    /// The kernel has sent the launcher SIGHUP, normally because the terminal has hung up. Init forwards the signal if the
    /// program has left the launcher's process group.
    case hangUp(signal: Int32)
    /// Serve a client that is authorized to start programs in the workload. The message carries the client's connection.
    case serve
    /// Tells init to update the workload's mounts, because the launcher has recreated some of the mounted files.
    case followHost
}

extension BuilderToLauncherMessage {
    func encoded() -> [UInt8] {
        switch self {
        case .network(let network):
            CBOR.array([
                .unsigned(3), .text(network.datapath.rawValue), .bool(network.hasTAP),
                .bool(network.hasIPv6),
            ]).encoded()
        case .initial(let id): CBOR.array([.unsigned(4), .unsignedBitPattern(of: id)]).encoded()
        case .failed(let why): CBOR.array([.unsigned(5), .text(why)]).encoded()
        case .dials: CBOR.array([.unsigned(6)]).encoded()
        case .packets: CBOR.array([.unsigned(7)]).encoded()
        }
    }

    init?(_ bytes: [UInt8]) {
        do throws(CBORError) {
            let (kind, fields) = try CBORFields.decodeMessage(bytes)
            switch (kind, fields.count) {
            case (3, 3):
                self = .network(
                    try SidecarNetworkSetup(
                        datapath: fields.enumCase(0), hasTAP: fields.bool(1), hasIPv6: fields.bool(2)))
            case (4, 1): self = .initial(processID: try fields.int32FromBitPattern(0))
            case (5, 1): self = .failed(try fields.text(0))
            case (6, 0): self = .dials
            case (7, 0): self = .packets
            default: return nil
            }
        } catch { return nil }
    }
}

extension InitToLauncherMessage {
    func encoded() -> [UInt8] {
        switch self {
        case .prepared: CBOR.array([.unsigned(1)]).encoded()
        case .failed(let why): CBOR.array([.unsigned(2), .text(why)]).encoded()
        case .notExecuted(let code): CBOR.array([.unsigned(3), .unsignedBitPattern(of: code)]).encoded()
        case .stopped(let signal): CBOR.array([.unsigned(4), .unsignedBitPattern(of: signal)]).encoded()
        case .continued: CBOR.array([.unsigned(5)]).encoded()
        case .ended(let status): CBOR.array([.unsigned(6), .unsignedBitPattern(of: status)]).encoded()
        }
    }

    init?(_ bytes: [UInt8]) {
        do throws(CBORError) {
            let (kind, fields) = try CBORFields.decodeMessage(bytes)
            switch (kind, fields.count) {
            case (1, 0): self = .prepared
            case (2, 1): self = .failed(try fields.text(0))
            case (3, 1): self = .notExecuted(code: try fields.int32FromBitPattern(0))
            case (4, 1): self = .stopped(signal: try fields.int32FromBitPattern(0))
            case (5, 0): self = .continued
            case (6, 1): self = .ended(waitStatus: try fields.int32FromBitPattern(0))
            default: return nil
            }
        } catch { return nil }
    }
}

extension LauncherToInitCommand {
    func encoded() -> [UInt8] {
        switch self {
        case .forward(let signal, let value):
            CBOR.array([
                .unsigned(1), .unsignedBitPattern(of: signal),
                value.map { .unsigned(UInt64(bitPattern: $0)) } ?? .null,
            ]).encoded()
        case .hangUp(let signal): CBOR.array([.unsigned(2), .unsignedBitPattern(of: signal)]).encoded()
        case .serve: CBOR.array([.unsigned(3)]).encoded()
        case .followHost: CBOR.array([.unsigned(4)]).encoded()
        }
    }

    init?(_ bytes: [UInt8]) {
        do throws(CBORError) {
            let (kind, fields) = try CBORFields.decodeMessage(bytes)
            switch (kind, fields.count) {
            case (1, 2):
                let value = fields[1] == .null ? nil : Int64(bitPattern: try fields.unsigned(1))
                self = .forward(signal: try fields.int32FromBitPattern(0), value: value)
            case (2, 1): self = .hangUp(signal: try fields.int32FromBitPattern(0))
            case (3, 0): self = .serve
            case (4, 0): self = .followHost
            default: return nil
            }
        } catch { return nil }
    }
}
