// The messages between hosts on a `AuthenticatedHostConnection`. A request about a volume covers all volumes that share a service with it.

import HostSupport
import Placement
import Primitives

package enum HostMessage: Equatable {
    package enum VolumeAcceptanceScope: UInt64 {
        /// Accept only the volumes on which mesh has blocked programs from starting.
        case held = 0
        /// Accept all volumes. Used on a host that is about to become their home host.
        case all = 1
        /// Like `all`, but a missing volume isn't filled with the content of the user's own directory.
        case empty = 2
    }

    /// A volume's home host offers a new snapshot with this digest. The receiver responds with `done`, or with `morePages` to get
    /// the `root` of the snapshot index. After the root, the receiver requests the index's `pages` and the files' `blocks`, and
    /// gets each part as a separate message. Release 0.2.0 exchanges the whole index instead of the root.
    case offer(VolumeRecord, digest: [UInt8], processor: String)
    /// Reports that the home host's volumes still match the snapshot with this digest, at the versions (lineage points) in the
    /// `VolumeRecord`. A host that stores exactly that snapshot updates its copy's time to the record's time.
    case unchanged(VolumeRecord, digest: [UInt8])
    /// Asks a volume's home host to update all copies, or only the copy on host `to`.
    /// `isLast`: the service has stopped, and is moving to host `to`.
    /// `wantsNotices`: any number of `notice` messages may precede the response.
    /// `workloads`: the workloads in the volume's group according to the requester's deployment orders, which the home host may
    /// not have received yet. Empty means any workloads.
    case renew(volume: String, to: String, isLast: Bool, wantsNotices: Bool = false, workloads: [String] = [])
    /// Asks a volume's future home host to fetch what the service needs besides its data.
    case prepare(volume: String)
    /// Asks a volume's future home host to turn its copy into the live volume. The copy must be from `time` or later. `isLoss`
    /// means that the previous home host is lost.
    case adopt(volume: String, time: UInt64, isLoss: Bool = false)
    /// Gives the home host signed deployment orders to keep in reserve, before a move stops the service. If the move's final copy
    /// fails, these orders restart the service.
    case hold(volume: String, orders: [[UInt8]])
    /// Asks a host to delete its copy. `lineages`, if given, are the version histories of the home host's volumes. The copy is
    /// then deleted only if it is an ancestor of the home host's data, and is otherwise set aside (kept under another name).
    case drop(volume: String, lineages: [String: VolumeLineage] = [:])
    /// Requests the host's records of volumes and copies. The response is `bytes` with an encoded `HostStatus`.
    case inventory
    /// Asks which of these paths exist. The response is `bytes` with a 1 or a 0 for each path.
    case findPaths([String])
    /// Asks the home host to accept whatever its volume directories now contain as the valid data of `volume` and the other
    /// volumes in its group.
    case accept(volume: String, VolumeAcceptanceScope)
    /// Asks a host to replace the user's bind-mounted directories with the volumes' data. The request goes to the host on which
    /// the bind mounts originated. The response is `bytes` with a message for the user.
    case returnToOrigin(volume: String)
    /// Asks the home host to replace a volume with a version that was set aside under the name `NAMESPACE/NAME@…`. The response
    /// is `bytes` with a message for the user.
    case useAside(String)
    /// Asks the home host to apply `BindMountEditSet` to a volume of this workload. The response is `bytes` with their result.
    case edits(volume: String, workload: String, [UInt8])
    /// A volume's home host starts shipping PostgreSQL's log to a host with a copy. That host sends each `PostgresLogPosition` in
    /// a `bytes` message, and the home host answers with a `PostgresWALPageBatch`. With `hasLineages`, each batch is followed by a
    /// frame with the volumes' lineages (version histories).
    case log(volume: String, hasLineages: Bool = false)
    /// Requests the key of a service's backups. The response is `bytes`.
    case key(volume: String)
    /// Opens a backup repository on the peer (`HostedRepository`). Once the peer has responded with `done`, each repository
    /// request is sent as a head and a body, and is answered with `bytes`.
    case repository(volume: String, keyID: String)
    /// Carries a `SiteCredentialExchange.Message`. The response is `bytes` with another such message.
    case sites([UInt8])
    /// Requests an archive of project files. The response is `bytes`.
    case projectFiles(digest: String)
    /// Offers an archive of project files for these workloads. The peer responds with `more` to receive it as `bytes`, or with
    /// `done` if it has the archive.
    case offerFiles(digest: String, workloads: [String])
    /// Carries a `HostToHostQuery`. The responses are `bytes` messages, followed by `done`.
    case query([UInt8])

    case done
    case more
    /// Like `more`, but also says that the responding host accepts a snapshot index in pages. Release 0.2.0 decodes this message
    /// as `more`.
    case morePages
    /// The root of a snapshot index. `isDraft` means that the files are still changing, so the receiver only retains the new
    /// files for a later `offer`.
    case root([UInt8], isDraft: Bool)
    /// Requests the pages of a snapshot index that have these hashes.
    case pages([[UInt8]])
    /// The total size of the blocks that the snapshot's receiver is about to request.
    case expecting(bytes: UInt64)
    /// Lines of text that report the progress of a request.
    case notice(String)
    /// Requests blocks of a snapshot. Each row has a file's node number, followed by the numbers of its blocks.
    case blocks([[UInt64]])
    /// The response to `renew`: these hosts now have the snapshot taken at `time`.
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
