// The UTC offsets of time zones, from the C library and the files of /usr/share/zoneinfo.

import CLinuxShims
import Glibc

enum TimeZones {
    /// Returns the seconds by which a time zone is ahead of UTC at `moment`.
    ///
    /// - Parameter name: a zone such as `Europe/Berlin`; nil for the host's zone.
    static func utcOffsetSeconds(ofZone name: String?, at moment: Int64) -> Int64 {
        // Changing `TZ` is safe, because no launcher inherits it and the runner's log is in UTC.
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
