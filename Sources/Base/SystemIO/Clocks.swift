import Glibc
import Primitives

extension MonotonicTime {
    /// Returns the time on the clock that keeps running while the machine is suspended, as leases require.
    package static func current() -> MonotonicTime { MonotonicTime(clock: CLOCK_BOOTTIME) }

    /// Returns the time on the clock that stops while the machine is suspended, as timeouts for local processes require. Never
    /// compare the result with `current()`.
    package static func excludingSuspend() -> MonotonicTime { MonotonicTime(clock: CLOCK_MONOTONIC) }

    package static func millisecondsExcludingSuspend() -> Int {
        Int(excludingSuspend().nanoseconds / 1_000_000)
    }

    private init(clock: clockid_t) {
        var time: timespec = timespec()
        clock_gettime(clock, &time)
        self.init(nanoseconds: UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec))
    }
}

extension WallTime {
    /// Seconds since 1970.
    package static func currentSeconds() -> Int { Int(current().seconds) }

    package static func current() -> WallTime {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        return WallTime(milliseconds: Int64(time.tv_sec) * 1000 + Int64(time.tv_nsec) / 1_000_000)
    }
}

extension Now {
    /// Reads this host's monotonic and wall clocks.
    package static func current() -> Now { Now(monotonic: .current(), wall: .current()) }

    /// The kernel's id of the current boot, to which `monotonic` times are relative; empty if it can't be read.
    package static let boot: String = {
        let file = open("/proc/sys/kernel/random/boot_id", O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return "" }
        defer { close(file) }
        var bytes = [UInt8](repeating: 0, count: 36)
        return read(file, &bytes, bytes.count) == bytes.count ? String(decoding: bytes, as: UTF8.self) : ""
    }()
}
