import SystemIO
import Testing

@Suite struct HostFactsTests {
    @Test("the advice fits a Raspberry Pi and an LXC container")
    func kinds() {
        let pi = HostKind(container: "", firstEnvironment: [], model: "Raspberry Pi 5 Model B Rev 1.0\0")
        #expect(pi.advice(forController: "memory").contains("cgroup_enable=memory"))
        for lxc in [
            HostKind(container: "lxc\n", firstEnvironment: [], model: "Raspberry Pi 4"),
            HostKind(container: "", firstEnvironment: Array("TERM=linux\0container=lxc\0".utf8), model: ""),
        ] {
            #expect(lxc.adviceForTUN.contains("pct set") && !lxc.adviceForTUN.contains("mknod"))
            #expect(lxc.adviceForProcMount.contains("nesting=1"))
        }
        #expect(HostKind(container: "docker\n", firstEnvironment: [], model: "") == .container)
        #expect(HostKind.machine.advice(forModule: "veth") == "as root: modprobe veth")
        #expect(
            HostKind.container.advice(forModule: "veth") == "as root on the container's host: modprobe veth")
    }

    @Test("only a profile that is enforced can deny something")
    func labels() {
        #expect(SecurityModule.Label("/usr/bin/my tool (enforce)\n").profile == "/usr/bin/my tool")
        #expect(SecurityModule.Label("unbound (enforce)\n").canDeny)
        for text in [
            "unconfined\n", "usr.bin.mesh (unconfined)\n", "x (complain)\n", "mesh-image (enforce)\n", "",
        ] {
            #expect(!SecurityModule.Label(text).canDeny, "\(text)")
        }
    }

    @Test("a timeout mentions the load only if it is several times the number of processors")
    func load() {
        #expect(
            HostLoad.remark(loadAverage: "12.40 9.00 3.00 9/200 77\n", processors: 1)?.contains("load 12")
                == true)
        #expect(HostLoad.remark(loadAverage: "12.40 9.00 3.00 9/200 77\n", processors: 8) == nil)
        #expect(HostLoad.remark(loadAverage: "", processors: 1) == nil)
    }
}
