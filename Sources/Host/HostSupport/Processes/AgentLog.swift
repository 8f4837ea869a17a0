import Primitives
import SystemIO

/// The host agent's log, to which its jobs write as well.
package enum AgentLog {
    package static func write(_ line: String) {
        UserNotices.send(
            Table.sanitized("\(WallTime.rfc3339(seconds: WallTime.currentSeconds())) \(line)") + "\n")
    }
}
