import Foundation
import Glibc
import Primitives
import SidecarProtocol
import Testing
import Workloads

@Suite("Topics between processes")
struct TopicTests {
    let instance = "000102030405060708090a0b0c0d0e0f"

    @Test("two sidecars find each other, and one hears of the other's death at once")
    func death() throws {
        let node = try NodeProcess()
        try node.start()
        let curl = try TestClient(node, "curl", "--subscribe", "web")
        #expect(curl.line("connected") != nil)
        let web = try TestClient(node, "web", "--serve", "--instance", instance)
        let found = try #require(curl.line("announcement"))
        #expect(found.hasSuffix("/ns/default/w/web \(instance) 1 verified"))
        web.kill9()
        #expect(curl.line("tombstone") == "tombstone \(instance) 1")
    }

    @Test("a sidecar that withdraws is gone for those who come later, too")
    func withdraws() throws {
        let node = try NodeProcess()
        try node.start()
        let web = try TestClient(node, "web", "--serve", "--instance", instance)
        let early = try TestClient(node, "curl", "--subscribe", "web")
        #expect(early.line("announcement") != nil)
        web.say("withdraw")
        #expect(early.line("tombstone") == "tombstone \(instance) 1")
        let late = try TestClient(node, "wget", "--subscribe", "web")
        #expect(late.line("tombstone") == "tombstone \(instance) 1")
    }

    @Test("a tombstone outlives the node that published it")
    func tombstonesPersist() throws {
        let node = try NodeProcess()
        let first = try node.start()
        let witness = try TestClient(node, "curl", "--subscribe", "web")
        let web = try TestClient(node, "web", "--serve", "--instance", instance)
        #expect(witness.line("announcement") != nil)
        web.kill9()
        #expect(witness.line("tombstone") != nil)
        first.end(SIGKILL)
        try node.start()
        let late = try TestClient(node, "wget", "--subscribe", "web")
        // Registrations bring the trust with them, and with it what was saved.
        #expect(late.line("tombstone") == "tombstone \(instance) 1")
        let next = try TestClient(
            node, "web", "--serve", "--instance", instance, "--incarnation", "2", "--join")
        #expect(late.line("announcement")?.hasSuffix("\(instance) 2 verified") == true)
        withExtendedLifetime(next) {}
    }

    @Test("8,192 instances that a node of version 0.1.0 has left keep no service from starting")
    func formerFile() throws {
        let node = try NodeProcess()
        let end = UInt64(Date.now.timeIntervalSince1970 + 3500) * 1000
        let past = (0..<8192).map { number in
            let id = [UInt8](repeating: 7, count: 14) + [UInt8(number >> 8), UInt8(number & 0xFF)]
            return CBOR.array([.bytes(id), .unsigned(1), .unsigned(end)])
        }
        try FileManager.default.createDirectory(
            atPath: node.paths.tombstonesDirectory, withIntermediateDirectories: true,
            attributes: [.posixPermissions: 0o700])
        let bytes = CBOR.array([.unsigned(1)] + past).encoded()
        try Data(bytes).write(to: URL(filePath: node.paths.nodeMemoryFile))
        chmod(node.paths.nodeMemoryFile, 0o600)
        try node.start()
        let curl = try TestClient(node, "curl", "--subscribe", "web")
        #expect(curl.line("registered") != nil)
        let web = try TestClient(node, "web", "--serve")
        #expect(curl.line("announcement spiffe://")?.hasSuffix("verified") == true)
        web.kill9()
        #expect(curl.line("tombstone") != nil)
        #expect(!node.log.contains("ignoring "))
    }

    @Test("the directory of an instance is removed when neither sidecar nor launcher is left")
    func removesDirectories() throws {
        let node = try NodeProcess()
        try node.start()
        let id = try #require([UInt8](hex: instance).flatMap { InstanceID($0) })
        let directory = node.paths.instanceDirectory(id)
        let kept = node.paths.instancesDirectory + "/kept"
        let launcher = try Subprocess("/bin/sleep", ["600"], environment: [:])
        for path in [directory, directory + "/inner", kept] {
            try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        }
        try "x".write(toFile: directory + "/inner/file", atomically: false, encoding: .utf8)
        try FileManager.default.createSymbolicLink(atPath: directory + "/link", withDestinationPath: kept)
        let web = try TestClient(
            node, "web", "--instance", instance, "--launcher", "\(launcher.processID)")
        let witness = try TestClient(node, "curl")
        #expect(web.line("registered") != nil)
        #expect(witness.line("registered") != nil)
        web.kill9()
        #expect(eventually { node.log.contains("has exited") })
        // While the launcher lives the directory stays, however late it is.
        usleep(3_500_000)
        #expect(access(directory, F_OK) == 0)
        launcher.end(SIGTERM)
        #expect(eventually { access(directory, F_OK) != 0 })
        #expect(access(kept, F_OK) == 0)
    }

    @Test("the node's status counts registrations, subscriptions, announcements, tombstones and certificates")
    func status() throws {
        let node = try NodeProcess()
        let process = try node.start()
        let web = try TestClient(node, "web", "--serve")
        let curl = try TestClient(node, "curl", "--subscribe", "web")
        #expect(web.line("connected") != nil)
        #expect(curl.line("announcement") != nil)
        let command = try RawClient(node.paths.topicsSocket)
        command.send(frame: ClientMessage.status.encoded())
        let expected = NodeStatus(
            processID: process.processID, registrations: 2, subscriptions: 1, announcements: 1,
            tombstones: 0, certificates: 1)
        #expect(try NodeMessage(canonical: try #require(command.frame())) == .status(expected))
    }

    @Test("a served name that runs already is refused to another configuration, and free after its end")
    func sameName() throws {
        let node = try NodeProcess()
        try node.start()
        let first = try TestClient(node, "web", "--serve", "--config", "a")
        #expect(first.line("certificate") != nil)
        let rival = try TestClient(node, "web", "--serve", "--config", "b")
        #expect(rival.line("failed")?.contains("is already running with a different configuration") == true)
        let joining = try TestClient(node, "web", "--serve", "--config", "b", "--join")
        #expect(joining.line("certificate") != nil)
        first.kill9()
        joining.kill9()
        let last = try TestClient(node, "web", "--serve", "--config", "c")
        #expect(last.line("certificate") != nil)
    }

    @Test("MESH_LEAF_SECONDS shortens a certificate, for tests")
    func shortLeaves() throws {
        let node = try NodeProcess()
        node.environment["MESH_LEAF_SECONDS"] = "60"
        try node.start()
        let web = try TestClient(node, "web", "--serve", "--unnamed")
        // 60 s and 300 s of backdating; no topic for a name that was made up.
        #expect(web.line("certificate")?.hasSuffix(" 360 ") == true)
    }
}
