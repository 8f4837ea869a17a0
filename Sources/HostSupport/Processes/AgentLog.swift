/// The host agent's log, to which its jobs write as well.
package enum AgentLog {
    package static func write(_ line: String) {
        Notices.send(Table.visible("\(WallClock.rfc3339(WallClock.now())) \(line)") + "\n")
    }
}
