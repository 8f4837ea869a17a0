import Identity
import Testing
import Workloads

@testable import Launcher

@Suite("Name files")
struct NameFilesTests {
    private func hosts(_ file: String, host: String, hasState: Bool = false) throws -> [String] {
        let workload = try WorkloadName(namespace: "shop", name: "web")
        let text = ResolverFiles.makeEtcHosts(
            for: workload, address: 0xC612_2A07, hostName: host, systemHostsFile: Array(file.utf8),
            hasState: hasState)
        return text.split(separator: "\n").map(String.init)
    }

    private let start = [
        "127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback",
        "198.18.42.7 web.mesh web.shop.mesh",
    ]

    @Test("the host's names are the workload's own address, the full one first")
    func hostNames() throws {
        #expect(try hosts("", host: "box") == start + ["198.18.42.7 box"])
        #expect(
            try hosts("127.0.1.1 box.example.com box # Debian's way\n", host: "box")
                == start + ["198.18.42.7 box.example.com box"])
        #expect(
            try hosts("10.1.2.3\tBox.example.com  box\r\n", host: "BOX")
                == start + ["198.18.42.7 Box.example.com box"], "an address of the host's network, too")
        #expect(try hosts("127.0.0.1 localhost box", host: "box") == start + ["198.18.42.7 box"])
        #expect(try hosts("127.0.0.1 localhost", host: "localhost") == start)
        #expect(try hosts("", host: "") == start)
    }

    @Test("names for the loopback stay, others don't, and none hides a workload")
    func loopbackNames() throws {
        let file = """
            127.0.0.1 localhost shop.test api.shop.test
            127.0.0.2 other.test web.mesh
            ::1 localhost six.test
            10.0.0.9 elsewhere.test
            0.0.0.0 blocked.test
            #127.0.0.1 comment.test
            """
        #expect(
            try hosts(file, host: "box")
                == start + [
                    "198.18.42.7 box", "127.0.0.1 shop.test api.shop.test", "127.0.0.2 other.test",
                    "::1 six.test",
                ])
    }

    @Test("a workload with state has state.mesh in its hosts file")
    func state() throws {
        #expect(try hosts("", host: "", hasState: true) == start + ["198.18.0.63 state.mesh"])
    }

    @Test("search list and options of the host stay, its servers don't")
    func resolver() {
        let file =
            "# made by hand\nnameserver 10.0.0.1\nsearch example.com corp.example\noptions edns0 timeout:30\n"
        let text = ResolverFiles.makeResolvConf(hostResolvConf: Array(file.utf8))
        #expect(
            text == """
                nameserver 198.18.0.53
                search example.com corp.example
                options edns0 timeout:30
                options timeout:2 attempts:5 ndots:0
                options timeout:30 timeout:12

                """)
        #expect(WorkloadResolvConf.isWorkloadResolvConf(Array(text.utf8)))
        #expect(!WorkloadResolvConf.isWorkloadResolvConf(Array(file.utf8)))
        #expect(
            ResolverFiles.makeResolvConf(hostResolvConf: [])
                == "nameserver 198.18.0.53\noptions timeout:2 attempts:5 ndots:0\noptions timeout:5 timeout:2\n"
        )
    }

    @Test("a program waits long enough for the host's second name server")
    func secondServer() {
        let text = ResolverFiles.makeResolvConf(
            hostResolvConf: Array("nameserver 10.0.0.1\nnameserver 10.0.0.2\n".utf8))
        #expect(text.hasSuffix("\noptions timeout:7 timeout:2\n"))
    }
}
