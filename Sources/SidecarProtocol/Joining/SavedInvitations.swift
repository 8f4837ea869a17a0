// The invitations that a node saves, so that a join token stays valid across restarts: `[1, [[secret, end]…]]`.

import Identity
import Primitives

/// The expiry time of an invitation, measured on the monotonic clock or, after a reboot, on the wall clock.
package struct InvitationExpiry: Hashable, Sendable {
    private let boot: String
    private let monotonic: MonotonicTime
    private let wall: WallTime

    /// Creates an expiry from a monotonic time.
    ///
    /// - Parameter boot: the kernel's ID of the boot in which `time` was measured.
    package init(_ time: MonotonicTime, in boot: String, at now: Now) {
        self.boot = boot
        monotonic = time
        wall =
            time > now.monotonic ? now.wall + (time - now.monotonic) : now.wall - (now.monotonic - time)
    }

    /// Returns the expiry on the current boot's monotonic clock. After a reboot, an expiry further away than an invitation's
    /// lifetime counts as expired, because the wall clock must have been set back.
    package func monotonicTime(bootID boot: String, at now: Now) -> MonotonicTime {
        if !boot.isEmpty, boot == self.boot { return min(monotonic, now.monotonic + Limits.invitationLife) }
        let left = wall.milliseconds - now.wall.milliseconds
        let isOpen = (0...Int64(Limits.invitationLife.milliseconds)).contains(left)
        return isOpen ? now.monotonic + .milliseconds(UInt64(left)) : now.monotonic
    }

    var item: CBOR {
        .array([
            .text(boot), .unsigned(monotonic.nanoseconds), wall.item,
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "end of an invitation")
        boot = try fields.text(0)
        monotonic = MonotonicTime(nanoseconds: try fields.unsigned(1))
        wall = try fields.wallTime(2)
    }
}

package struct SavedInvitation: Hashable, Sendable {
    package let secret: InvitationSecret
    package let end: InvitationExpiry

    package init(_ secret: InvitationSecret, until end: InvitationExpiry) {
        self.secret = secret
        self.end = end
    }

    package static func encoded(_ all: [SavedInvitation]) -> [UInt8] {
        CBOR.array([
            .unsigned(1), .array(all.map { .array([.bytes($0.secret.bytes), $0.end.item]) }),
        ]).encoded()
    }

    package static func decodeList(_ bytes: [UInt8]) throws(CBORError) -> [SavedInvitation] {
        let (schema, file) = try CBORFields.decodeMessage(bytes, of: "invitations")
        try file.require(schema == 1)
        return try file.array(0, atMost: Limits.invitationsMaximum).map { (item) throws(CBORError) in
            let fields = try CBORFields(array: item, of: "invitation")
            return try SavedInvitation(
                fields.bytes(0, as: InvitationSecret.init), until: InvitationExpiry(fields.item(1)))
        }
    }
}
