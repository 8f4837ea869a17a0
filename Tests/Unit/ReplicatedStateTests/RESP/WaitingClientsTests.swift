import Testing

@testable import ReplicatedState

@Suite struct WaitingClientsTests {
    @Test(
        "only whole requests and whole transactions are refused while a script runs",
        arguments: [
            ("PING\r\n*2\r\n$3\r\nGET\r\n$1\r\nx\r\n", "", 2), ("PING\r\n", "*2\r\n$3\r\nGET\r\n", 1),
            ("MULTI\r\nINCR n\r\nEXEC\r\n", "MULTI\r\nINCR n\r\n", 3), ("", "multi\r\n", 0),
            ("", "POST / HTTP/1.1\r\nHost: x\r\n", 0), ("GET a\r\n", "CLIENT REPLY OFF\r\nGET a\r\n", 1),
            ("", "*x\r\n", 0),
        ])
    func refusable(refused: String, kept: String, count: Int) {
        let found = Array((refused + kept).utf8).withUnsafeBytes(
            ClientsWaitingForScript.measureRequestsToRejectAsBusy)
        #expect(found.requests == count && found.bytes == refused.utf8.count)
    }
}
