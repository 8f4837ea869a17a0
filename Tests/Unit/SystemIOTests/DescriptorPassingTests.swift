import CLinuxShims
import Glibc
import SystemIO
import Testing

@Suite("Passing descriptors")
struct DescriptorPassingTests {
    @Test(
        "a descriptor is sent while more are in flight than the soft limit allows, and the limit is unchanged"
    )
    func beyondSoftLimit() throws {
        let child = ChildProcess.fork {
            // Root is exempt from this limit.
            if geteuid() == 0, setuid(65_534) != 0 { return 2 }
            var ends: [Int32] = [-1, -1]
            socketpair(AF_UNIX, Int32(SOCK_SEQPACKET.rawValue), 0, &ends)
            let file = open("/dev/null", O_RDONLY)
            let resource = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
            var limit = rlimit()
            getrlimit(resource, &limit)
            limit.rlim_cur = 8
            setrlimit(resource, &limit)
            for _ in 0..<12 where mesh_send(ends[0], "x", 1, [file], 1) != 1 { return 3 }
            getrlimit(resource, &limit)
            return limit.rlim_cur == 8 ? 0 : 4
        }
        #expect(ChildProcess.wait(for: try #require(child)) == 0)
    }
}
