import SystemIO
import Testing

@Suite struct HostFactsTests {
    @Test("the advice fits a Raspberry Pi and an LXC container")
    func kinds() {
        let pi = HostPlatform(container: "", firstEnvironment: [], model: "Raspberry Pi 5 Model B Rev 1.0\0")
        #expect(pi.adviceForMissingCgroupController("memory").contains("cgroup_enable=memory"))
        for lxc in [
            HostPlatform(container: "lxc\n", firstEnvironment: [], model: "Raspberry Pi 4"),
            HostPlatform(
                container: "", firstEnvironment: Array("TERM=linux\0container=lxc\0".utf8), model: ""),
        ] {
            #expect(lxc.adviceForTUN.contains("pct set") && !lxc.adviceForTUN.contains("mknod"))
            #expect(lxc.adviceForProcMount.contains("nesting=1"))
        }
        #expect(HostPlatform(container: "docker\n", firstEnvironment: [], model: "") == .container)
        #expect(HostPlatform.machine.adviceForMissingModule("veth") == "as root: modprobe veth")
        #expect(
            HostPlatform.container.adviceForMissingModule("veth")
                == "as root on the container's host: modprobe veth")
    }

    @Test("only a profile that is enforced can deny something")
    func labels() {
        #expect(
            LinuxSecurityModule.AppArmorLabel("/usr/bin/my tool (enforce)\n").profile == "/usr/bin/my tool")
        #expect(LinuxSecurityModule.AppArmorLabel("unbound (enforce)\n").canDeny)
        for text in [
            "unconfined\n", "usr.bin.mesh (unconfined)\n", "x (complain)\n", "mesh-image (enforce)\n", "",
        ] {
            #expect(!LinuxSecurityModule.AppArmorLabel(text).canDeny, "\(text)")
        }
    }

    @Test("a timeout mentions the load only if it is several times the number of processors")
    func load() {
        #expect(
            HostLoad.overloadMessage(loadAverage: "12.40 9.00 3.00 9/200 77\n", processors: 1)?.contains(
                "load 12")
                == true)
        #expect(HostLoad.overloadMessage(loadAverage: "12.40 9.00 3.00 9/200 77\n", processors: 8) == nil)
        #expect(HostLoad.overloadMessage(loadAverage: "", processors: 1) == nil)
    }
}
