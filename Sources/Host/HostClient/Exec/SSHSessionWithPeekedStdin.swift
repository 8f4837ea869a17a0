// Runs ssh for `mesh exec` with a `NonConsumingStdinReader`, which consumes input only once the program reads. ssh would consume all
// of standard input, so ssh gets a pipe instead. The remote `mesh` reports the program's first read by writing a marker to
// standard error.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO

package struct SSHSessionWithPeekedStdin {
    private let offer: NonConsumingStdinReader
    private let token: String = String(UInt64.random(in: 0 ... .max), radix: 16)
    /// Bytes of ssh's error output that are held back, because they may be the start of a marker with which the remote `mesh`
    /// reports on its input.
    private var held: [UInt8] = []
    /// Whether the remote `mesh` supports `NonConsumingStdinReader`. An earlier release doesn't, and ignores the input.
    package private(set) var isSupported: Bool = false

    package init(_ offer: NonConsumingStdinReader) { self.offer = offer }

    /// The environment variable that passes the marker to the remote `mesh`.
    package var variable: String { "\(NonConsumingStdinReader.markerVariable)=\(token)" }

    /// Runs ssh, and returns its wait status.
    package mutating func runSSH(_ words: [String]) throws(CommandError) -> Int32 {
        let (input, errors) = (
            try ProgramStreams.makePipe(owner: geteuid()), try ProgramStreams.makePipe(owner: geteuid())
        )
        let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGTERM) {
            dup2(input.0, STDIN_FILENO)
            dup2(errors.1, STDERR_FILENO)
            ChildProcess.execute(words, environment: mesh_environment())
        }
        guard let child else {
            throw CommandError("cannot start ssh: \(errorText(errno))", fix: "try again")
        }
        // This process leaves the pipes' other ends open, so that neither pipe reports an error or end of file while ssh is exiting.
        _ = fcntl(errors.0, F_SETFL, O_NONBLOCK)
        var relay = StreamRelay(offering: offer, to: input.1, watch: nil)
        let ending: Int32 = mesh_pidfd_open(child)
        var hasEnded: Bool = false
        while !hasEnded {
            var polled: [Poll.Source] = [
                .input(ending), relay.readPollSource, relay.writePollSource, .input(errors.0),
            ]
            Poll.wait(for: &polled)
            hasEnded = polled[0].isReady
            if !hasEnded, polled[1].isReady || polled[2].isReady { relay.transferBytes() }
            var buffer = [UInt8](repeating: 0, count: 65_536)
            while case let count = read(errors.0, &buffer, buffer.count), count > 0 {
                if forwardErrorOutput(buffer[..<count]) { relay.consumePeekedStdin() }
                if !hasEnded { break }
            }
        }
        _ = FileBytes.write(held, to: STDERR_FILENO)
        return ChildProcess.wait(for: child)
    }

    /// Forwards ssh's error output with the markers removed.
    ///
    /// - Returns: whether a marker reported that the program has read its input.
    private mutating func forwardErrorOutput(_ bytes: ArraySlice<UInt8>) -> Bool {
        let marker: [UInt8] = NonConsumingStdinReader.reportMarker(token)
        var (output, hasRead): ([UInt8], Bool) = ([], false)
        for byte in bytes {
            if held.count == marker.count, let report = NonConsumingStdinReader.StatusByte(rawValue: byte) {
                (held, isSupported, hasRead) = ([], true, hasRead || report == .read)
            } else if held.count < marker.count, byte == marker[held.count] {
                held.append(byte)
            } else {
                output += held + (byte == marker[0] ? [] : [byte])
                held = byte == marker[0] ? [byte] : []
            }
        }
        _ = FileBytes.write(output, to: STDERR_FILENO)
        return hasRead
    }
}
