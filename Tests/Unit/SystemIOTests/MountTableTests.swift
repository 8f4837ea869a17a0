import SystemIO
import Testing

@Suite("Places where something is mounted")
struct MountTableTests {
    @Test("octal escapes in mount points are decoded")
    func places() {
        let table = """
            22 1 0:21 / /proc rw,nosuid shared:5 - proc proc rw
            36 35 98:0 /m /srv/a\\040b\\134c rw,noatime master:1 - ext3 /dev/root rw
            short line
            """
        #expect(MountTable.parse(Array(table.utf8)).map(\.point) == ["/proc", "/srv/a b\\c"])
        #expect(MountTable.parse([]) == [])
        #expect(MountTable.parse(Array("1 0 0:5 / /a rw - tmpfs  rw".utf8)).map(\.type) == ["tmpfs"])
    }
}
