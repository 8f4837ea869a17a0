// The additional system calls that the admin socket's handlers need.

import CLinuxShims
import Glibc
import SystemIO
import Transport

extension SystemCalls {
    static let admin: [SystemCall] = [
        SystemCall(
            "kill", SYS_kill, .is(0, getppid()), .is(1, SIGTERM), only: "SIGTERM to its launcher",
            because: "mesh shutdown")
    ]
}
