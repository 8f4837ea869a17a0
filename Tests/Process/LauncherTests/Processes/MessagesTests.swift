import Testing
import Workloads

@testable import Launcher

@Suite("Messages between the launcher's processes")
struct MessagesTests {
    @Test("builder reports survive the wire")
    func builder() {
        let reports: [NamespaceBuilderMessage] = [
            .initial(processID: 4711), .initial(processID: .max), .failed("no"),
            .network(SidecarNetworkSetup(datapath: .veth, hasTAP: false, hasIPv6: true)),
        ]
        for report in reports { #expect(NamespaceBuilderMessage(report.encoded()) == report) }
    }

    @Test("init's reports survive the wire")
    func initReports() {
        let reports: [InitMessage] = [
            .prepared, .failed(""), .notExecuted(code: 2), .stopped(signal: 20), .continued,
            .ended(waitStatus: -1),
        ]
        for report in reports { #expect(InitMessage(report.encoded()) == report) }
    }

    @Test("orders survive the wire")
    func orders() {
        let orders: [InitCommand] = [
            .forward(signal: 15, value: nil), .forward(signal: 34, value: -4711), .hangUp(signal: 1), .serve,
        ]
        for order in orders { #expect(InitCommand(order.encoded()) == order) }
    }

    @Test(
        "malformed bytes don't decode as a report or an order",
        arguments: [[], [0xFF], [0x80], [0x81, 0x18], [0x82, 0x02, 0x60], [0x81, 0x09]])
    func garbage(bytes: [UInt8]) {
        #expect(NamespaceBuilderMessage(bytes) == nil)
        #expect(InitMessage(bytes) == nil || bytes == [0x82, 0x02, 0x60])
        #expect(InitCommand(bytes) == nil)
    }
}
