// Messages between the launcher's own processes. All run the same executable.

import Primitives
import Workloads

/// From the builder to the launcher.
enum BuilderReport: Equatable {
    /// Descriptors beside it: W, M (veth only), TAP (where there is one).
    case network(SidecarNetwork)
    /// Comes with a netlink socket of M, by which calls can be held there.
    case dials
    /// Comes with such a socket of W.
    case packets
    case initial(processID: Int32)
    case failed(String)
}

/// From init, and from the workload's process before its exec, to the launcher.
enum InitReport: Equatable {
    /// Sent by the workload's process itself, so that the kernel tells the launcher its number.
    case prepared
    case failed(String)
    case notExecuted(code: Int32)
    case stopped(signal: Int32)
    case continued
    case ended(waitStatus: Int32)
}

/// From the launcher to init.
enum InitOrder: Equatable {
    /// Somebody sent this to the launcher, with a value where sigqueue(3) gave one.
    case forward(signal: Int32, value: Int64?)
    /// The terminal is gone, and the launcher alone was told, as leader of its session.
    case hangUp(signal: Int32)
    /// Comes with the connection of a client that may order programs.
    case serve
    /// The launcher has made files again that the workload has mounted.
    case followHost
}

extension BuilderReport {
    func encoded() -> [UInt8] {
        switch self {
        case .network(let network):
            CBOR.array([
                .unsigned(3), .text(network.datapath.rawValue), .bool(network.hasTAP),
                .bool(network.hasIPv6),
            ]).encoded()
        case .initial(let id): CBOR.array([.unsigned(4), .bitPattern(id)]).encoded()
        case .failed(let why): CBOR.array([.unsigned(5), .text(why)]).encoded()
        case .dials: CBOR.array([.unsigned(6)]).encoded()
        case .packets: CBOR.array([.unsigned(7)]).encoded()
        }
    }

    init?(_ bytes: [UInt8]) {
        do throws(CBORError) {
            let (kind, fields) = try CBORFields.message(bytes)
            switch (kind, fields.count) {
            case (3, 3):
                self = .network(
                    try SidecarNetwork(
                        datapath: fields.choice(0), hasTAP: fields.bool(1), hasIPv6: fields.bool(2)))
            case (4, 1): self = .initial(processID: try fields.bitPattern(0))
            case (5, 1): self = .failed(try fields.text(0))
            case (6, 0): self = .dials
            case (7, 0): self = .packets
            default: return nil
            }
        } catch { return nil }
    }
}

extension InitReport {
    func encoded() -> [UInt8] {
        switch self {
        case .prepared: CBOR.array([.unsigned(1)]).encoded()
        case .failed(let why): CBOR.array([.unsigned(2), .text(why)]).encoded()
        case .notExecuted(let code): CBOR.array([.unsigned(3), .bitPattern(code)]).encoded()
        case .stopped(let signal): CBOR.array([.unsigned(4), .bitPattern(signal)]).encoded()
        case .continued: CBOR.array([.unsigned(5)]).encoded()
        case .ended(let status): CBOR.array([.unsigned(6), .bitPattern(status)]).encoded()
        }
    }

    init?(_ bytes: [UInt8]) {
        do throws(CBORError) {
            let (kind, fields) = try CBORFields.message(bytes)
            switch (kind, fields.count) {
            case (1, 0): self = .prepared
            case (2, 1): self = .failed(try fields.text(0))
            case (3, 1): self = .notExecuted(code: try fields.bitPattern(0))
            case (4, 1): self = .stopped(signal: try fields.bitPattern(0))
            case (5, 0): self = .continued
            case (6, 1): self = .ended(waitStatus: try fields.bitPattern(0))
            default: return nil
            }
        } catch { return nil }
    }
}

extension InitOrder {
    func encoded() -> [UInt8] {
        switch self {
        case .forward(let signal, let value):
            CBOR.array([
                .unsigned(1), .bitPattern(signal),
                value.map { .unsigned(UInt64(bitPattern: $0)) } ?? .null,
            ]).encoded()
        case .hangUp(let signal): CBOR.array([.unsigned(2), .bitPattern(signal)]).encoded()
        case .serve: CBOR.array([.unsigned(3)]).encoded()
        case .followHost: CBOR.array([.unsigned(4)]).encoded()
        }
    }

    init?(_ bytes: [UInt8]) {
        do throws(CBORError) {
            let (kind, fields) = try CBORFields.message(bytes)
            switch (kind, fields.count) {
            case (1, 2):
                let value = fields[1] == .null ? nil : Int64(bitPattern: try fields.unsigned(1))
                self = .forward(signal: try fields.bitPattern(0), value: value)
            case (2, 1): self = .hangUp(signal: try fields.bitPattern(0))
            case (3, 0): self = .serve
            case (4, 0): self = .followHost
            default: return nil
            }
        } catch { return nil }
    }
}
