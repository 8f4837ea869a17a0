import Testing
import VolumeServerLogic

@Suite("Set-ID bits of served files")
struct CallerPrivilegesTests {
    @Test(
        "a write clears the bits that Linux clears on a plain file system",
        arguments: [
            (0o106777, "Groups:\t7 2002 \n", 0o6000), (0o106767, "Groups:\t7 2002 \n", 0o4000),
            (0o106767, "Groups:\t7 \n", 0o6000), (0o102767, "CapEff:\t0000000000000010\n", 0),
            (0o102767, "", 0o2000), (0o046777, "", 0),
        ] as [(UInt32, String, UInt32)])
    func clearedBits(mode: UInt32, status: String, cleared: UInt32) {
        var file = FUSEFileStatus()
        (file.mode, file.user, file.group) = (mode, 1002, 2002)
        let caller = CallerPrivileges(user: 1001, group: 1001, status: "Name:\tGroups: 2002\n" + status)
        #expect(caller.clearedBits(of: file) == cleared)
        #expect(!caller.mayChangeMode(of: file))
    }
}
