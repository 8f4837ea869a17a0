// Whether this host is so busy that a timeout says nothing about the other side.

import Glibc

package enum HostLoad {
    /// A sentence for the errors of timeouts; nil unless this host is overloaded.
    package static var remark: String? {
        remark(
            loadAverage: FileBytes.text("/proc/loadavg") ?? "",
            processors: sysconf(Int32(_SC_NPROCESSORS_ONLN)))
    }

    /// - Parameter loadAverage: the content of /proc/loadavg.
    package static func remark(loadAverage: String, processors: Int) -> String? {
        // The whole part of the first figure is exact enough.
        guard let load = Int(loadAverage.prefix { $0.isNumber }), processors > 0, load >= 3 * processors
        else {
            return nil
        }
        return
            "this host is overloaded (load \(load) on \(processors) processor\(processors == 1 ? "" : "s"))"
    }

    /// Puts the remark, if there is one, before the advice of an error.
    package static func explaining(_ advice: String) -> String {
        remark.map { "\($0), which may be the cause; otherwise \(advice)" } ?? advice
    }
}
