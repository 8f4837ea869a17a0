// The host's sockets of a launch without a program. Its launcher opens them, and is asked again for as long as one is missing:
// another program may give the port up, and an address may come later.

import Glibc
import Logging
import NIOCore
import SidecarLogic
import SystemIO
import Transport
import Workloads

struct GatewaySockets {
    fileprivate var open: [(line: Publication, descriptor: Int32)] = []
    fileprivate var failed: [(line: Publication, code: Int32)] = []
    fileprivate var lines: [Publication] = []
    fileprivate var retry: Scheduled<Void>?
    /// How often the launcher was asked since the lines changed.
    fileprivate var rounds = 0

    /// -1 where it isn't open.
    func socket(of line: Publication) -> Int32 {
        open.first { $0.line.hasSocket(of: line) }?.descriptor ?? -1
    }

    /// No further socket is asked for or taken.
    mutating func stopAsking() {
        retry?.cancel()
        lines = []
    }

    /// The errno of the last attempt; nil where it is open, or hasn't been tried.
    func failure(of line: Publication) -> Int32? { failed.first { $0.line.hasSocket(of: line) }?.code }
}

extension Driver {
    /// Asks for the sockets that are missing.
    ///
    /// - Returns: the sockets that no line needs any more, for the caller to close.
    func keepPorts(of lines: [Publication]) -> [Int32] {
        guard lines != gatewaySockets.lines else { return [] }
        func isUnused(_ line: Publication) -> Bool { !lines.contains(where: line.hasSocket) }
        let unused = gatewaySockets.open.filter { isUnused($0.line) }.map(\.descriptor)
        gatewaySockets.open.removeAll { isUnused($0.line) }
        gatewaySockets.failed.removeAll { isUnused($0.line) }
        gatewaySockets.lines = lines
        gatewaySockets.rounds = 0
        tellLauncher(.keepPorts(lines))
        askForPorts()
        return unused
    }

    private func askForPorts() {
        gatewaySockets.retry?.cancel()
        let missing = gatewaySockets.lines.filter { gatewaySockets.socket(of: $0) < 0 }
        guard !missing.isEmpty, stage != .stopping else { return }
        for line in missing { tellLauncher(.openPort(line)) }
        gatewaySockets.rounds += 1
        // Often at first: a port that passes from another launch to this one is refused in between.
        let rounds = gatewaySockets.rounds
        let pause = TimeAmount.milliseconds(rounds < 100 ? 20 : rounds < 700 ? 100 : 1_000)
        let bound = NIOLoopBound(self, eventLoop: loop)
        gatewaySockets.retry = loop.scheduleTask(in: pause) { bound.value.askForPorts() }
    }

    func portCame(_ line: Publication, _ socket: Int32?, failure: Int32) {
        guard gatewaySockets.lines.contains(where: line.hasSocket), gatewaySockets.socket(of: line) < 0 else {
            if let socket { Glibc.close(socket) }
            return
        }
        let before = gatewaySockets.failure(of: line)
        gatewaySockets.failed.removeAll { $0.line.hasSocket(of: line) }
        guard let socket else {
            gatewaySockets.failed.append((line, failure))
            if before != failure {
                logger.warning(
                    "\(line.spelling) isn't open, trying again: \(SystemError("bind", code: failure))")
            }
            return
        }
        gatewaySockets.open.append((line, socket))
        openPortProxy(core.portProxyRules)
    }
}
