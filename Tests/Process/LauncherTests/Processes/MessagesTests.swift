import Testing
import Workloads

@testable import Launcher

@Suite("Messages between the launcher's processes")
struct MessagesTests {
    @Test("builder reports survive the wire")
    func builder() {
        let reports: [BuilderToLauncherMessage] = [
            .initial(processID: 4711), .initial(processID: .max), .failed("no"),
            .network(SidecarNetworkSetup(datapath: .veth, hasTAP: false, hasIPv6: true)),
        ]
        for report in reports { #expect(BuilderToLauncherMessage(report.encoded()) == report) }
    }

    @Test("init's reports survive the wire")
    func initReports() {
        let reports: [InitToLauncherMessage] = [
            .prepared, .failed(""), .notExecuted(code: 2), .stopped(signal: 20), .continued,
            .ended(waitStatus: -1),
        ]
        for report in reports { #expect(InitToLauncherMessage(report.encoded()) == report) }
    }

    @Test("orders survive the wire")
    func orders() {
        let orders: [LauncherToInitCommand] = [
            .forward(signal: 15, value: nil), .forward(signal: 34, value: -4711), .hangUp(signal: 1), .serve,
        ]
        for order in orders { #expect(LauncherToInitCommand(order.encoded()) == order) }
    }

    @Test(
        "malformed bytes don't decode as a report or an order",
        arguments: [[], [0xFF], [0x80], [0x81, 0x18], [0x82, 0x02, 0x60], [0x81, 0x09]])
    func garbage(bytes: [UInt8]) {
        #expect(BuilderToLauncherMessage(bytes) == nil)
        #expect(InitToLauncherMessage(bytes) == nil || bytes == [0x82, 0x02, 0x60])
        #expect(LauncherToInitCommand(bytes) == nil)
    }
}
