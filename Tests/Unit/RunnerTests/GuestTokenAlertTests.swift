import Foundation
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Testing
import Workloads

@testable import Runner

@Suite("Alerts about guest tokens") struct GuestTokenAlertTests {
    @Test("a stall during a check doesn't postpone the next check")
    func stall() throws {
        let directory = FileManager.default.temporaryDirectory.appending(path: "runner.\(UUID().uuidString)")
        defer { try? FileManager.default.removeItem(at: directory) }
        let root = directory.path(percentEncoded: false)
        let paths = MeshPaths(runtime: root, state: root, config: root, cache: root)
        let file = URL(filePath: paths.sharedGuestTokensFile)
        try FileManager.default.createDirectory(
            at: file.deletingLastPathComponent(), withIntermediateDirectories: true)
        let domain = try #require(TrustDomainID(Array(repeating: 1, count: 32)))
        try Data(GuestTokenStore(domain: domain).encoded()).write(to: file)

        var detector = GuestTokenAlertDetector()
        var checks: [UInt64] = []
        for second: UInt64 in 0...10 {
            _ = detector.detectGuestTokenAlerts(
                onHost: "a", paths, at: InstanceSupervisorTests.begin + .seconds(second)
            ) {
                checks.append(second)
                Thread.sleep(forTimeInterval: 0.02)
                return nil
            }
        }
        #expect(checks == [0, 5, 10])
    }
}
