// Applies a `TCPPacingState` to a TCP socket.

import CLinuxShims
import Glibc
import Primitives
import SidecarProtocol
import SystemIO

package struct TCPSendPacer {
    private(set) var pace = TCPPacingState()
    /// Whether switching the connection to BBR failed, because the kernel allows BBR only for root or hasn't loaded it.
    private(set) var isBBRRefused = false

    /// TCP_NOTSENT_LOWAT, which the Glibc module doesn't export.
    static let notSentLowWater: Int32 = 25

    package init() {}

    /// Updates the pace from the socket's TCP statistics, and sets its options to match. Called before large payloads are sent.
    /// The connection works even if an option can't be set.
    package mutating func updatePacingFromTCPStatistics(socket: Int32) {
        let now = MonotonicTime.current()
        var path = mesh_path()
        guard pace.isSampleDue(at: now), mesh_read_path(socket, &path) == 0 else { return }
        let former: TCPPacingState = pace
        pace.updatePacing(
            from: TCPPacingState.TCPStatisticsSample(
                windowBytes: path.window,
                roundTrip: MonotonicTime.Duration(nanoseconds: UInt64(path.round_trip) * 1_000),
                shortestRoundTrip: MonotonicTime.Duration(
                    nanoseconds: UInt64(path.shortest_round_trip) * 1_000),
                retransmissions: path.retransmissions), at: now)
        if pace.turnBytes != former.turnBytes {
            Socket.set(.tcp(TCPSendPacer.notSentLowWater), to: Int32(2 * pace.turnBytes), on: socket)
        }
        if pace.wantsBBR, !former.wantsBBR {
            isBBRRefused = !Socket.set(.tcp(TCP_CONGESTION), bytes: Array("bbr".utf8), on: socket)
        }
    }
}
