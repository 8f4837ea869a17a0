// The messages between hosts on an `AuthenticatedHostConnection`. Most requests that name one volume also apply to all volumes
// that share a service with that volume.

import HostSupport
import Placement
import Primitives

package enum HostMessage: Equatable {
    package enum VolumeAcceptanceScope: UInt64 {
        /// Accept the current content of only those volumes that mesh has blocked programs from starting on.
        case held = 0
        /// Accept the current content of all volumes. Used on a host to which the volumes are about to move.
        case all = 1
        /// Accept all volumes, like `all`, but don't link a missing volume to the user's bind-mounted directory.
        case empty = 2
    }

    /// The host that stores a volume offers a new snapshot with this digest. The receiver responds with `done`, or with
    /// `morePages` to get the `root` of the snapshot's index of files. The receiver then requests the index's `pages` and the
    /// files' `blocks`, and gets each part as a separate message. Release 0.2.0 exchanges the whole index instead of the root.
    case offer(VolumeRecord, digest: [UInt8], processor: String)
    /// Reports that the sender's volumes still match the snapshot with this digest. The `VolumeRecord` has their current versions
    /// and time. If the receiver's copy is exactly that snapshot, the receiver updates the copy's time to that time.
    case unchanged(VolumeRecord, digest: [UInt8])
    /// Asks the host that stores a volume to update all copies on other hosts, or only the copy on host `to`.
    /// `isLast`: the service has stopped, and is moving to host `to`.
    /// `wantsNotices`: any number of `notice` messages may precede the response.
    /// `workloads`: the workloads that are copied together with the volume, according to the requester's deployments. The
    /// receiver may not have those deployments yet. Empty means any workloads.
    case renew(volume: String, to: String, isLast: Bool, wantsNotices: Bool = false, workloads: [String] = [])
    /// Asks the host to which a volume will move to check that it can run the volume's services, and to fetch their images.
    case prepare(volume: String)
    /// Asks the receiver to turn its copy into the live volume. The copy must be from `time` or later. `isLoss` means that the
    /// host that stored the volume until now is considered dead.
    case adopt(volume: String, time: UInt64, isLoss: Bool = false)
    /// Before a move stops a service, gives the host that stores its volume signed deployments to keep in reserve. If the move's
    /// final copy fails, these deployments restart the service.
    case hold(volume: String, orders: [[UInt8]])
    /// Asks a host to delete its copy of a volume. `lineages`, if given, are the version histories of the live volumes. The copy
    /// is then deleted only if it is an ancestor of the live data, and is otherwise kept under another name.
    case drop(volume: String, lineages: [String: VolumeLineage] = [:])
    /// Asks which volumes the host stores, and which copies of other hosts' volumes. The response is `bytes` with an encoded
    /// `HostStatus`.
    case inventory
    /// Asks which of these paths exist. The response is `bytes` with a 1 or a 0 for each path.
    case findPaths([String])
    /// Asks the host that stores `volume` to treat the current content of the volume's directory as valid data. The same applies
    /// to the other volumes that are copied and moved together with `volume`.
    case accept(volume: String, VolumeAcceptanceScope)
    /// Asks a host to write the volumes' data back to the user's bind-mounted directories, replacing them. The receiver is the
    /// host that has those original directories. The response is `bytes` with a message for the user.
    case returnToOrigin(volume: String)
    /// Asks the host that stores a volume to replace it with an old version that was kept under the name `NAMESPACE/NAME@…`. The
    /// response is `bytes` with a message for the user.
    case useAside(String)
    /// Asks the host that stores a workload's volume to apply the user's file edits, which are an encoded `BindMountEditSet`. The
    /// response is `bytes` with the result.
    case edits(volume: String, workload: String, [UInt8])
    /// The host that stores a volume starts shipping PostgreSQL's write-ahead log to a host with a copy. The receiver sends each
    /// `PostgresLogPosition` in a `bytes` message, and gets a `PostgresWALPageBatch` in return. With `hasLineages`, each batch is
    /// followed by a frame with the volumes' version histories.
    case log(volume: String, hasLineages: Bool = false)
    /// The host that stores a volume starts streaming the journal of a synchronous copy; see `VolumeJournalReceiver`.
    case journal(volume: String, session: UInt64)
    /// Gives a synchronous copy the time and the version histories in the record. The receiver also folds its journal into the
    /// copy, up to `foldLimit`. The response is `done`, or `compared` if the journal shows a difference.
    case journalPoint(VolumeRecord, foldLimit: UInt64)
    /// Reports whether a synchronous copy matches the volumes. In response to an `offer`, the usual response follows.
    case compared(isEqual: Bool)
    /// Requests the key of a service's backups. The response is `bytes`.
    case key(volume: String)
    /// Opens a backup repository on the peer (`HostedRepository`). Once the peer has responded with `done`, each repository
    /// request is sent as a head and a body, and is answered with `bytes`.
    case repository(volume: String, keyID: String)
    /// Carries a `SiteCredentialExchange.Message`. The response is `bytes` with another such message.
    case sites([UInt8])
    /// Requests an archive of project files. The response is `bytes`, or `done` if the receiver can't provide the archive.
    case projectFiles(digest: String)
    /// Offers an archive of the project files that `workloads` use. The peer responds with `done` if it already has the archive.
    /// Otherwise the peer responds with `more`, and is sent the archive as `bytes`.
    case offerFiles(digest: String, workloads: [String])
    /// Carries a `HostToHostQuery`. The responses are `bytes` messages, followed by `done`.
    case query([UInt8])

    case done
    case more
    /// Asks the sender to continue, like `more`, and also says that a snapshot's index of files may be sent in pages. Release
    /// 0.2.0 decodes this message as `more`.
    case morePages
    /// The root of a snapshot's index of files. `isDraft` means that the files are still changing. The receiver then only saves
    /// the new files, for use when a later snapshot is offered.
    case root([UInt8], isDraft: Bool)
    /// Requests the pages of a snapshot index that have these hashes.
    case pages([[UInt8]])
    /// The total size of the blocks that the snapshot's receiver is about to request.
    case expecting(bytes: UInt64)
    /// Lines of text that report the progress of a request.
    case notice(String)
    /// Requests blocks of a snapshot. Each row has a file's node number, followed by the numbers of its blocks.
    case blocks([[UInt64]])
    /// The response to a request to update a volume's copies (`renew`). `hosts` now have the snapshot that was taken at `time`.
    case renewed(hosts: [String], time: UInt64, pauseMilliseconds: UInt64)
    case refused(what: String, fix: String)
    case bytes([UInt8])

    package static let unexpected = CommandError(
        "unexpected message from the peer", fix: "install the same mesh release on all hosts")

    package func encoded() -> [UInt8] {
        let parts: [CBOR] =
            switch self {
            case .offer(let record, let digest, let processor):
                [.unsigned(1), record.item, .bytes(digest), .text(processor)]
            case .unchanged(let record, let digest): [.unsigned(134), record.item, .bytes(digest)]
            case .renew(let volume, let host, let isLast, let wantsNotices, let workloads):
                [.unsigned(2), .text(volume), .text(host), .bool(isLast)]
                    + HostMessage.encodeOptionalRenewFields(wantsNotices: wantsNotices, workloads: workloads)
            case .prepare(let volume): [.unsigned(3), .text(volume)]
            case .adopt(let volume, let time, let isLoss):
                [.unsigned(4), .text(volume), .unsigned(time), .bool(isLoss)]
            case .hold(let volume, let orders):
                [.unsigned(80), .text(volume), .byteStrings(orders)]
            case .drop(let volume, let lineages):
                [.unsigned(5), .text(volume)] + (lineages.isEmpty ? [] : [lineages.item])
            case .inventory: [.unsigned(6)]
            case .findPaths(let paths): [.unsigned(9), .texts(paths)]
            case .accept(let volume, let acceptance):
                [.unsigned(7), .text(volume), .unsigned(acceptance.rawValue)]
            case .returnToOrigin(let volume): [.unsigned(8), .text(volume)]
            case .log(let volume, let hasLineages):
                [.unsigned(60), .text(volume)] + (hasLineages ? [.bool(true)] : [])
            case .journal(let volume, let session): [.unsigned(170), .text(volume), .unsigned(session)]
            case .journalPoint(let record, let limit): [.unsigned(171), record.item, .unsigned(limit)]
            case .compared(let isEqual): [.unsigned(172), .bool(isEqual)]
            case .useAside(let title): [.unsigned(150), .text(title)]
            case .edits(let volume, let workload, let bytes):
                [.unsigned(151), .text(volume), .text(workload), .bytes(bytes)]
            case .bytes(let bytes): [.unsigned(61), .bytes(bytes)]
            case .key(let volume): [.unsigned(62), .text(volume)]
            case .repository(let volume, let id): [.unsigned(63), .text(volume), .text(id)]
            case .sites(let bytes): [.unsigned(125), .bytes(bytes)]
            case .projectFiles(let digest): [.unsigned(140), .text(digest)]
            case .offerFiles(let digest, let workloads): [.unsigned(141), .text(digest), .texts(workloads)]
            case .query(let bytes): [.unsigned(90), .bytes(bytes)]
            case .done: [.unsigned(20)]
            case .more: [.unsigned(21)]
            case .morePages: [.unsigned(21), .bool(true)]
            case .root(let bytes, let isDraft): [.unsigned(130), .bytes(bytes), .bool(isDraft)]
            case .expecting(let bytes): [.unsigned(132), .unsigned(bytes)]
            case .notice(let text): [.unsigned(133), .text(text)]
            case .pages(let hashes): [.unsigned(131), .byteStrings(hashes)]
            case .blocks(let files): [.unsigned(22), .array(files.map { .array($0.map { .unsigned($0) }) })]
            case .renewed(let hosts, let time, let pause):
                [.unsigned(23), .texts(hosts), .unsigned(time), .unsigned(pause)]
            case .refused(let what, let fix): [.unsigned(24), .text(what), .text(fix)]
            }
        return CBOR.array(parts).encoded()
    }

    private static func encodeOptionalRenewFields(wantsNotices: Bool, workloads: [String]) -> [CBOR] {
        guard workloads.isEmpty else { return [.bool(wantsNotices), .texts(workloads)] }
        return wantsNotices ? [.bool(true)] : []
    }

    /// Decodes a message. Extra trailing fields are ignored, because later versions may add some.
    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes)
        switch kind {
        case 1:
            self = try .offer(
                VolumeRecord(fields.item(0)), digest: fields.bytes(1), processor: fields.text(2))
        case 2:
            self = try .renew(
                volume: fields.text(0), to: fields.text(1), isLast: fields.bool(2),
                wantsNotices: fields.isTrue(3), workloads: fields[4] == nil ? [] : fields.texts(4))
        case 3: self = try .prepare(volume: fields.text(0))
        case 4: self = try .adopt(volume: fields.text(0), time: fields.unsigned(1), isLoss: fields.isTrue(2))
        case 80: self = try .hold(volume: fields.text(0), orders: fields.array(1).compactMap(\.asBytes))
        case 5: self = try .drop(volume: fields.text(0), lineages: [String: VolumeLineage](fields, 1))
        case 6: self = .inventory
        case 9: self = try .findPaths(fields.texts(0))
        case 7: self = try .accept(volume: fields.text(0), fields.enumCase(1))
        case 8: self = try .returnToOrigin(volume: fields.text(0))
        case 60: self = try .log(volume: fields.text(0), hasLineages: fields.isTrue(1))
        case 170: self = try .journal(volume: fields.text(0), session: fields.unsigned(1))
        case 171:
            self = try .journalPoint(
                VolumeRecord(fields.item(0)), foldLimit: fields.unsigned(1, below: 1 << 62))
        case 172: self = try .compared(isEqual: fields.bool(0))
        case 150: self = try .useAside(fields.text(0))
        case 151: self = try .edits(volume: fields.text(0), workload: fields.text(1), fields.bytes(2))
        case 61: self = try .bytes(fields.bytes(0))
        case 62: self = try .key(volume: fields.text(0))
        case 63: self = try .repository(volume: fields.text(0), keyID: fields.text(1))
        case 125: self = try .sites(fields.bytes(0))
        case 140: self = try .projectFiles(digest: fields.text(0))
        case 141: self = try .offerFiles(digest: fields.text(0), workloads: fields.texts(1))
        case 90: self = try .query(fields.bytes(0))
        case 20: self = .done
        case 21: self = fields.isTrue(0) ? .morePages : .more
        case 130: self = try .root(fields.bytes(0), isDraft: fields.bool(1))
        case 131: self = try .pages(fields.byteStrings(0, bytes: 64))
        case 132: self = try .expecting(bytes: fields.unsigned(0))
        case 134: self = try .unchanged(VolumeRecord(fields.item(0)), digest: fields.bytes(1))
        case 133: self = try .notice(fields.text(0))
        case 22: self = try .blocks(fields.array(0).map(HostMessage.decodeBlockNumbers))
        case 23:
            self = try .renewed(
                hosts: fields.texts(0, "names"), time: fields.unsigned(1),
                pauseMilliseconds: fields.unsigned(2))
        case 24: self = try .refused(what: fields.text(0), fix: fields.text(1))
        default: throw fields.invalidFieldError()
        }
    }

    private static func decodeBlockNumbers(_ item: CBOR) throws(CBORError) -> [UInt64] {
        let fields = try CBORFields(array: item, of: "blocks", atLeast: 1)
        let numbers = fields.elements.compactMap(\.asUnsigned)
        try fields.require(numbers.count == fields.count, "block")
        return numbers
    }

    package static let bytesMaximum = 256 << 20
}
