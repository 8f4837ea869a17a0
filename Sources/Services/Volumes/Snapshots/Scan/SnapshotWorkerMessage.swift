// The messages between a `VolumeScanSession` and its worker process. Both ends normally run the same release.

import HostSupport
import Primitives
import VolumeServerLogic

enum SnapshotWorkerMessage: Equatable {
    enum ScanPassOutcome: UInt64 {
        case same, changed, late
    }

    /// Starts scanning these volumes. The worker process exits if it was started for different volume root directories.
    case begin([SnapshotSourceVolume])
    case pass(SnapshotScan.PassOptions)
    case save
    case read(node: UInt64, blocks: [UInt64])

    /// The worker's reply to `begin`, `pass` and `save`. The labeled values say whether the next pass relies on directory
    /// watches, why watches can't be used, and whether pausing the programs would take too long. See `SnapshotScan`.
    case state(ScanPassOutcome, isWatching: Bool, obstacle: CommandError?, overrun: CommandError?)
    case blocks([[UInt8]])
    case failure(CommandError)

    static let bytesMaximum = 16 << 20

    func encoded() -> [UInt8] {
        func encodeNumbers(_ values: some Sequence<UInt64>) -> CBOR { .array(values.map { .unsigned($0) }) }
        func item(_ error: CommandError) -> CBOR { .texts([error.what, error.fix]) }
        let parts: [CBOR] =
            switch self {
            case .begin(let roots): [.unsigned(0), .array(roots.map { .texts([$0.name, $0.path]) })]
            case .pass(let pass):
                [
                    .unsigned(1), encodeNumbers(pass.mapped), pass.open.map { encodeNumbers($0) } ?? .null,
                    pass.deadline.map { .unsigned(UInt64($0)) } ?? .null, .bool(pass.isThorough),
                    .unsigned(UInt64(pass.pauseSeconds)),
                ]
                    + (pass.changes.map { [.bool($0.continuesPreviousPass), .array($0.ranges.map(\.item))] }
                        ?? [])
            case .save: [.unsigned(2)]
            case .read(let node, let blocks): [.unsigned(3), .unsigned(node), encodeNumbers(blocks)]
            case .state(let outcome, let isWatching, let obstacle, let overrun):
                [
                    .unsigned(4), .unsigned(outcome.rawValue), .bool(isWatching), obstacle.map(item) ?? .null,
                    overrun.map(item) ?? .null,
                ]
            case .blocks(let blocks): [.unsigned(5), .byteStrings(blocks)]
            case .failure(let error): [.unsigned(6), item(error)]
            }
        return CBOR.array(parts).encoded()
    }

    init(canonical bytes: [UInt8]) throws {
        let (kind, fields) = try CBORFields.decodeMessage(bytes)
        func decodeNumbers(_ key: UInt64) throws -> [UInt64] { try fields.list(key) { $0.asUnsigned } }
        func decodeError(_ key: UInt64) throws -> CommandError {
            let pair = try CBORFields(array: fields[key])
            return try CommandError(pair.text(0), fix: pair.text(1))
        }
        switch kind {
        case 0:
            self = .begin(
                try fields.list(0) { item in
                    let pair = try CBORFields(array: item)
                    return try SnapshotSourceVolume(name: pair.text(0), path: pair.text(1))
                })
        case 1:
            self = .pass(
                SnapshotScan.PassOptions(
                    mapped: Set(try decodeNumbers(0)), open: (try? decodeNumbers(1)).map { Set($0) },
                    deadline: fields[2]?.asUnsigned.map { Int(clamping: $0) }, isThorough: fields.isTrue(3),
                    pauseSeconds: Int(try fields.unsigned(4, below: 1 << 20)),
                    changes: fields.has(5)
                        ? SnapshotScan.ReportedChanges(
                            continuesPreviousPass: try fields.bool(5),
                            ranges: try fields.array(6).map(ChangedRange.init)) : nil))
        case 2: self = .save
        case 3: self = try .read(node: fields.unsigned(0), blocks: decodeNumbers(1))
        case 4:
            self = .state(
                try fields.enumCase(0), isWatching: fields.isTrue(1), obstacle: try? decodeError(2),
                overrun: try? decodeError(3))
        case 5: self = .blocks(try fields.byteStrings(0))
        case 6: self = .failure(try decodeError(0))
        default: throw fields.invalidFieldError()
        }
    }
}
