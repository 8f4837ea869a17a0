import SystemIO
import Testing

@testable import Launcher

@Suite("Control group layouts") struct ControlGroupLayoutTests {
    @Test("a unified cgroup v2 hierarchy is parsed, as on Debian 12")
    func unified() {
        let layout = ControlGroupLayout(
            groups: "0::/user.slice/user-1000.slice/session-3.scope\n",
            mounts: """
                23 28 0:22 / /proc rw,nosuid - proc proc rw
                30 24 0:26 / /sys/fs/cgroup rw,nosuid,nodev shared:9 - cgroup2 cgroup2 rw,nsdelegate

                """)
        #expect(layout.unified?.top == "/sys/fs/cgroup")
        #expect(layout.unified?.own == "/sys/fs/cgroup/user.slice/user-1000.slice/session-3.scope")
        #expect(layout.older.isEmpty)
    }

    @Test("a hybrid layout with a cgroup v1 hierarchy per controller is parsed")
    func older() {
        let layout = ControlGroupLayout(
            groups: "9:name=systemd:/a\n4:memory:/\n3:cpu,cpuacct:/some where\n0::/a\n",
            mounts: """
                40 30 0:30 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw
                41 30 0:31 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
                42 30 0:32 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
                43 30 0:33 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd
                44 30 0:34 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids
                """)
        #expect(layout.unified?.own == "/sys/fs/cgroup/unified/a")
        #expect(layout.older["memory"] == "/sys/fs/cgroup/memory")
        #expect(layout.older["cpu"] == "/sys/fs/cgroup/cpu,cpuacct/some where")
        #expect(layout.older["pids"] == nil)
    }

    @Test("a container's cgroup path is resolved relative to its mounted subtree")
    func container() {
        let mounts = "41 30 0:31 /docker/7 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n"
        func own(_ group: String) -> String? {
            ControlGroupLayout(groups: "4:memory:\(group)\n", mounts: mounts).older["memory"]
        }
        #expect(own("/docker/7") == "/sys/fs/cgroup/memory")
        #expect(own("/docker/7/a") == "/sys/fs/cgroup/memory/a")
        #expect(own("/docker/77") == nil)
        #expect(ControlGroupLayout(groups: "", mounts: "").unified == nil)
        #expect(ControlGroupLayout(groups: "nonsense\n::\n", mounts: "a - b\n- c\n").older.isEmpty)
    }

    @Test("the call that asks systemd for a group is as D-Bus has it")
    func request() {
        let message = SystemdScopeRequest(name: "mesh-1.scope", process: 258).encodeMethodCall()
        // Little-endian, a call, version 1; the body's length, a serial number, and the header fields' length.
        #expect(Array(message[..<4]) == [UInt8(ascii: "l"), 1, 0, 1])
        func number(_ index: Int) -> Int { (0..<4).reduce(0) { $0 | Int(message[index + $1]) << (8 * $1) } }
        let start = (16 + number(12) + 7) & ~7
        #expect(message.count == start + number(4))
        // The body's first value is the name.
        #expect(number(start) == 12 && message[(start + 4)...].starts(with: "mesh-1.scope\0".utf8))
        let process = message.indices.filter { message[$0...].starts(with: [4, 0, 0, 0, 2, 1, 0, 0]) }
        #expect(process.count == 1 && process[0] % 4 == 0)
    }
}

extension ControlGroupLayout {
    fileprivate init(groups: String, mounts: String) {
        self.init(groups: groups, mounts: MountTable.parse(Array(mounts.utf8)))
    }
}
