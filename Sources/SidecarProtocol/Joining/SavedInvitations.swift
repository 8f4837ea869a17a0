// What a node keeps of invitations on its disk, so that a code is good for its time whatever becomes of the process:
// `[1, [[secret, end]…]]`.

import Identity
import Primitives

/// When an invitation is over: by the clock that never steps and, after another boot, by the wall's.
package struct InvitationEnd: Hashable, Sendable {
    private let boot: String
    private let monotonic: MonotonicTime
    private let wall: WallTime

    /// - Parameter boot: what the kernel calls the boot whose clock `time` is of.
    package init(_ time: MonotonicTime, in boot: String, at now: Now) {
        (self.boot, monotonic) = (boot, time)
        wall =
            time > now.monotonic ? now.wall + (time - now.monotonic) : now.wall - (now.monotonic - time)
    }

    /// By the clock of this boot. One that lies further ahead than any can be is over: the wall's clock was set back.
    package func time(in boot: String, at now: Now) -> MonotonicTime {
        if !boot.isEmpty, boot == self.boot { return min(monotonic, now.monotonic + Limits.invitationLife) }
        let left = wall.milliseconds - now.wall.milliseconds
        let isOpen = (0...Int64(Limits.invitationLife.milliseconds)).contains(left)
        return isOpen ? now.monotonic + .milliseconds(UInt64(left)) : now.monotonic
    }

    var item: CBOR {
        .array([
            .text(boot), .unsigned(monotonic.nanoseconds), .unsigned(UInt64(clamping: wall.milliseconds)),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 3, case .text(let boot) = parts[0],
            case .unsigned(let nanoseconds) = parts[1], case .unsigned(let wall) = parts[2],
            wall <= Limits.wallTimeMaximum
        else { throw .unexpected(field: "end of an invitation") }
        self.boot = boot
        monotonic = MonotonicTime(nanoseconds: nanoseconds)
        self.wall = WallTime(milliseconds: Int64(wall))
    }
}

package struct SavedInvitation: Hashable, Sendable {
    package let secret: InvitationSecret
    package let end: InvitationEnd

    package init(_ secret: InvitationSecret, until end: InvitationEnd) {
        (self.secret, self.end) = (secret, end)
    }

    package static func encoded(_ all: [SavedInvitation]) -> [UInt8] {
        CBOR.array([
            .unsigned(1), .array(all.map { .array([.bytes($0.secret.bytes), $0.end.item]) }),
        ]).encoded()
    }

    package static func list(_ bytes: [UInt8]) throws(CBORError) -> [SavedInvitation] {
        guard case .array(let parts) = try CBOR(canonical: bytes), parts.count >= 2,
            parts[0] == .unsigned(1), case .array(let items) = parts[1],
            items.count <= Limits.invitationsMaximum
        else { throw .unexpected(field: "invitations") }
        var all: [SavedInvitation] = []
        for item in items {
            guard case .array(let fields) = item, fields.count >= 2, case .bytes(let bytes) = fields[0],
                let secret = InvitationSecret(bytes)
            else { throw .unexpected(field: "invitation") }
            all.append(SavedInvitation(secret, until: try InvitationEnd(fields[1])))
        }
        return all
    }
}
