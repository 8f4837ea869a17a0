import Logging
import Primitives
import SystemIO

/// Logs at most one refused connection a second, so that unauthenticated peers can't flood the log.
struct RefusedConnectionLogger {
    private var last: MonotonicTime?
    private var more = 0

    mutating func logRateLimited(_ text: @autoclosure () -> String, to logger: Logger) {
        let now = MonotonicTime.current()
        if let last, now - last < .seconds(1) {
            more &+= 1
            return
        }
        logger.notice("\(text())\(more > 0 ? " (and \(more) earlier)" : "")")
        last = now
        more = 0
    }
}
