// The UTC offsets of time zones, from the C library and the files of /usr/share/zoneinfo.

import CLinuxShims
import Glibc

enum TimeZones {
    /// Seconds by which the zone is ahead of UTC.
    ///
    /// - Parameter name: `Europe/Berlin`; nil for the host's own.
    static func offset(_ name: String?, _ moment: Int64) -> Int64 {
        // No launch inherits this variable, and the runner's log is in UTC.
        if getenv("TZ").map({ String(cString: $0) }) != name {
            if let name { setenv("TZ", name, 1) } else { unsetenv("TZ") }
            tzset()
        }
        var time = time_t(moment)
        var parts = tm()
        localtime_r(&time, &parts)
        return Int64(parts.tm_gmtoff)
    }
}
