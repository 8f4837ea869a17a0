import Glibc
import Logging
import NIOCore
import SidecarLogic
import SystemIO
import Transport
import Workloads

/// The host sockets that the launcher opens at this sidecar's request. A socket that fails to open is requested repeatedly,
/// because another program may release the port, or the address may be assigned later.
final class GatewayHostSocketSet {
    private let driver: SidecarDriver
    private var open: [(line: PortPublication, descriptor: Int32)] = []
    private var failed: [(line: PortPublication, code: Int32)] = []
    private var lines: [PortPublication] = []
    private var retry: Scheduled<Void>?
    /// How many times the missing sockets have been requested since the `publish` entries in `lines` last changed.
    private var attempts = 0

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Returns the socket for a `publish` entry, or -1 if it isn't open.
    func socket(for line: PortPublication) -> Int32 {
        open.first { $0.line.sharesSocket(with: line) }?.descriptor ?? -1
    }

    /// Stops requesting sockets, and rejects late responses.
    func cancelRequests() {
        retry?.cancel()
        lines = []
    }

    /// Returns the errno of the last attempt to open the entry's socket, or nil if it is open or hasn't been tried.
    func bindErrno(for line: PortPublication) -> Int32? {
        failed.first { $0.line.sharesSocket(with: line) }?.code
    }

    /// Requests the missing sockets for the `publish` entries in `lines`.
    ///
    /// - Returns: the sockets that are no longer needed. This method doesn't close them.
    func reconcileReturningUnusedSockets(with lines: [PortPublication]) -> [Int32] {
        guard lines != self.lines else { return [] }
        func isSocketUnneeded(_ line: PortPublication) -> Bool { !lines.contains(where: line.sharesSocket) }
        let unused = open.filter { isSocketUnneeded($0.line) }.map(\.descriptor)
        open.removeAll { isSocketUnneeded($0.line) }
        failed.removeAll { isSocketUnneeded($0.line) }
        self.lines = lines
        attempts = 0
        driver.launcher.send(.keepPorts(lines))
        requestMissingSockets()
        return unused
    }

    private func requestMissingSockets() {
        retry?.cancel()
        let missing = lines.filter { socket(for: $0) < 0 }
        guard !missing.isEmpty, driver.stage != .stopping else { return }
        for line in missing { driver.launcher.send(.openPort(line)) }
        attempts += 1
        // Retry quickly at first. Another launcher may be about to release the port, and clients are refused until the port is
        // opened again here.
        let pause = TimeAmount.milliseconds(attempts < 100 ? 20 : attempts < 700 ? 100 : 1_000)
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        retry = driver.loop.scheduleTask(in: pause) { bound.value.requestMissingSockets() }
    }

    /// Stores the socket that the launcher has opened for a published port, or the error if opening failed. Returns whether a new
    /// socket was stored.
    func storeLauncherResponse(socket: Int32?, for line: PortPublication, errorCode failure: Int32) -> Bool {
        guard lines.contains(where: line.sharesSocket), self.socket(for: line) < 0 else {
            if let socket { Glibc.close(socket) }
            return false
        }
        let before = self.bindErrno(for: line)
        failed.removeAll { $0.line.sharesSocket(with: line) }
        guard let socket else {
            failed.append((line, failure))
            if before != failure {
                driver.logger.warning(
                    "cannot publish \(line.spelling), retrying: \(SystemError("bind", code: failure))")
            }
            return false
        }
        open.append((line, socket))
        return true
    }
}
