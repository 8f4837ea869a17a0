// Detects whether this host is so overloaded that it, rather than the peer, may be the cause of a timeout.

import Glibc

package enum HostLoad {
    /// A note about the overload, to include in timeout errors; nil unless this host is overloaded.
    package static var overloadNote: String? {
        overloadMessage(
            loadAverage: FileBytes.readText("/proc/loadavg") ?? "",
            processors: sysconf(Int32(_SC_NPROCESSORS_ONLN)))
    }

    /// Returns a note about overload if the load is at least three times the number of processors, and otherwise nil.
    ///
    /// - Parameter loadAverage: the content of /proc/loadavg.
    package static func overloadMessage(loadAverage: String, processors: Int) -> String? {
        // Parse only the integer part of the one-minute load average, which is precise enough.
        guard let load = Int(loadAverage.prefix { $0.isNumber }), processors > 0, load >= 3 * processors
        else {
            return nil
        }
        return
            "this host is overloaded (load \(load) on \(processors) processor\(processors == 1 ? "" : "s"))"
    }

    /// Returns an error's advice, prefixed with a note about the overload if this host is overloaded.
    package static func adviceWithOverloadNote(_ advice: String) -> String {
        overloadNote.map { "\($0), which may be the cause; otherwise \(advice)" } ?? advice
    }
}
