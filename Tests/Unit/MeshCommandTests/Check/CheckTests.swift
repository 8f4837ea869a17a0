import Glibc
import SystemIO
import Testing

@testable import HostSupport
@testable import MeshCommand

@Suite struct CheckTests {
    @Test("check says a line a finding, each bad one with its fix, and ends with 1 where one is bad")
    func answers() throws {
        let mesh = FakeMesh()
        mesh.start("default/web")
        mesh.start("default/old", instance: "aaaaaaaaaaaaaaaa", notAfter: "2001-01-01T00:00:00Z")
        let answer = try mesh.answer("check")
        #expect(answer.exitCode == 1)
        let lines = answer.text.split(separator: "\n")
        for line in lines {
            #expect(["ok", "note", "bad"].contains(String(line.prefix { $0 != " " })), "\(line)")
            #expect(line.hasPrefix("ok") || line.contains("; "), "\(line)")
        }
        #expect(lines.contains { $0.hasPrefix("ok") && $0.contains("default/web (3f9a01c2)  ") })
        #expect(
            lines.contains { $0.hasPrefix("bad") && $0.contains("its certificate expired at 2001-01-01") })
        #expect(lines.contains { $0.contains("default/web (3f9a01c2) peers") && $0.contains("1 connected") })
        let json = try #require(JSON(parsing: Array(try mesh.answer("check", "--json").text.utf8)))
        #expect(json["findings"].list.count == lines.count)
    }

    @Test("the kernel's answer to each step becomes a finding")
    func probe() {
        let good = NamespaceProbe(namespaces: 0, veth: 0, tap: 0, proc: 0)
        #expect(NamespaceChecks.findings(good).prefix(3).map(\.state) == [.ok, .ok, .ok])
        let none = NamespaceProbe(namespaces: EPERM)
        #expect(NamespaceChecks.checkUserNamespaces(none).state == .bad)
        #expect(NamespaceChecks.checkProcMount(none).state == .note)
        // As Ubuntu 24.04 answers an ordinary user.
        #expect(NamespaceChecks.checkUserNamespaces(NamespaceProbe(namespaces: 0, maps: EPERM)).state == .bad)
        let restricted = NamespaceChecks.idMappingFailureFinding(errorCode: EPERM, appArmorRestriction: 1)
        #expect(restricted.text.contains("AppArmor") && restricted.text.contains("Ubuntu 24.04"))
        #expect(restricted.fix.contains("sysctl -w kernel.apparmor_restrict_unprivileged_userns=0"))
        #expect(
            NamespaceChecks.checkVeth(NamespaceProbe(namespaces: 0, veth: EOPNOTSUPP)).fix
                == HostPlatform.current.adviceForMissingModule("veth"))
        #expect(NamespaceChecks.checkProcMount(NamespaceProbe(namespaces: 0, proc: EPERM)).state == .bad)
        #expect(NamespaceChecks.checkTAP(NamespaceProbe(namespaces: 0, tap: EPERM)).state == .note)
    }

    @Test("the namespace probe leaves no network device behind, and gives the same result twice")
    func probes() {
        let before = FileBytes.entryNames(inDirectory: "/sys/class/net")
        #expect(NamespaceProbe.run() == NamespaceProbe.run())
        #expect(FileBytes.entryNames(inDirectory: "/sys/class/net") == before)
    }

    @Test("a clock that can't be right is bad")
    func clock() {
        #expect(HostChecks.checkClock(0).state == .bad)
        #expect(HostChecks.checkClock(4_102_444_800).state == .bad)
        #expect(HostChecks.checkClock(1_800_000_000).state != .bad)
    }

    @Test("a user's range of ids is found by name or by number")
    func subordinateIDs() {
        let text = "other:100000:65536\nme:200000:1000\n1000:300000:65536\nbad line\nme:1:x\n"
        #expect(
            SubordinateIDChecks.longestSubordinateIDRangeLength(user: "me", userID: 1000, in: text) == 65_536)
        #expect(SubordinateIDChecks.longestSubordinateIDRangeLength(user: "me", userID: 7, in: text) == 1_000)
        #expect(SubordinateIDChecks.longestSubordinateIDRangeLength(user: "nobody", userID: 7, in: text) == 0)
    }

    @Test("a directory that others may write to is bad, a missing one isn't")
    func directories() throws {
        let mesh = FakeMesh()
        #expect(DirectoryChecks.checkDirectory("runtime folder", mesh.directory).state == .ok)
        #expect(DirectoryChecks.checkDirectory("runtime folder", mesh.directory + "/new/one").state == .ok)
        chmod(mesh.directory, 0o777)
        #expect(
            DirectoryChecks.checkDirectory("runtime folder", mesh.directory).fix
                == "chmod 0700 \(mesh.directory)")
        let file = try mesh.write("", to: "file")
        #expect(DirectoryChecks.checkDirectory("runtime folder", file).text == "\(file) is not a directory")
    }
}
