import Glibc

/// Both ends of a new pseudo-terminal. They are closed on exec.
package struct PseudoTerminalPair {
    package let master: Int32
    package let slave: Int32

    private static let setLock: UInt = 0x4004_5431
    private static let getNumber: UInt = 0x8004_5430

    /// Opens a pseudo-terminal. Returns nil with errno set on failure.
    package init?() {
        // These steps are those of posix_openpt(3), unlockpt(3) and ptsname(3), which Swift's Glibc leaves out.
        master = open("/dev/ptmx", O_RDWR | O_NOCTTY | O_CLOEXEC | O_NONBLOCK)
        var unlocked: Int32 = 0
        var number: Int32 = 0
        guard master >= 0, ioctl(master, PseudoTerminalPair.setLock, &unlocked) == 0,
            ioctl(master, PseudoTerminalPair.getNumber, &number) == 0
        else { return nil }
        slave = open("/dev/pts/\(number)", O_RDWR | O_NOCTTY | O_CLOEXEC)
        guard slave >= 0 else { return nil }
    }
}
