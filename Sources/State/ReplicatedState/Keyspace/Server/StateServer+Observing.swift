// Observation of commands: statistics, SLOWLOG, LATENCY and MONITOR.
//
// The clock is normally read once per command: one command's end time is the next one's start time. A command that took less than
// `observedDuration` is only counted in the statistics.

import Primitives

struct CallStatistics: Sendable {
    var calls = 0
    var nanoseconds: UInt64 = 0
    /// The number of calls that were rejected before they ran.
    var rejected = 0
    var failed = 0
}

struct SlowLogEntry {
    let number: Int
    let time: WallTime
    let microseconds: Int
    let words: [ByteString]
    let address: String
    let name: ByteString
}

struct LatencyHistory {
    /// The highest latency of each second, newest last.
    var samples: [(second: Int64, milliseconds: Int)] = []
    var longest = 0
}

extension StateServer {
    /// The thresholds, in nanoseconds, for the slow log and for LATENCY events.
    var slowLogThreshold: UInt64 {
        StateServer.thresholdInNanoseconds(
            setting: integerSetting("slowlog-log-slower-than"), disabledBelow: 0, nanosecondsPerUnit: 1_000)
    }
    var latencyThreshold: UInt64 {
        StateServer.thresholdInNanoseconds(
            setting: integerSetting("latency-monitor-threshold"), disabledBelow: 1,
            nanosecondsPerUnit: 1_000_000)
    }

    private static func thresholdInNanoseconds(
        setting count: Int, disabledBelow least: Int, nanosecondsPerUnit unit: UInt64
    ) -> UInt64 {
        count < least ? .max : UInt64(min(count, 1 << 40)) * unit
    }

    @inline(__always)
    mutating func recordCallStatistics(_ command: RedisCommand, since start: UInt64) {
        tick = configuration.system.clock()
        let duration = tick &- start
        statistics.calls[command.number].calls &+= 1
        statistics.calls[command.number].nanoseconds &+= duration
        if duration >= observedDuration { logToMonitorsLatencyAndSlowLog(command, nanoseconds: duration) }
    }

    /// Counts an error by its code.
    mutating func countError(_ text: ByteString) {
        if keyspace.isInScript { administration.scriptError = text }
        statistics.errors &+= 1
        let code = text.bytes.prefix(32).prefix { $0 > 32 && $0 < 127 && $0 != UInt8(ascii: ":") }
        let name = code.isEmpty || code.count == 32 ? "ERR" : String(decoding: code, as: UTF8.self)
        // Limit the number of distinct error codes, because scripts can invent any number of them.
        guard
            statistics.errorCodes[name] != nil || statistics.errorCodes.count < Limits.stateErrorCodesMaximum
        else { return }
        statistics.errorCodes[name, default: 0] += 1
    }

    /// Counts the error `text`, and counts the current command (in `keyspace.arguments`) as rejected.
    mutating func countRejectedCall(_ text: ByteString) {
        countError(text)
        if let command = table.command(forArguments: keyspace.arguments) {
            statistics.calls[command.number].rejected += 1
        }
    }

    private mutating func logToMonitorsLatencyAndSlowLog(
        _ command: RedisCommand, nanoseconds duration: UInt64
    ) {
        if !command.flags.contains(.skipMonitor) { queueMonitorLine(command, keyspace.arguments) }
        if duration >= latencyThreshold {
            recordLatencySample(
                event: command.flags.contains(.fast) ? "fast-command" : "command",
                milliseconds: Int(duration / 1_000_000))
        }
        guard duration >= slowLogThreshold, !command.flags.contains(.skipSlowlog) else { return }
        let all = redactedArguments(command, keyspace.arguments)
        var words = all.prefix(all.count > 32 ? 31 : 32).map { word in
            word.count <= 128
                ? word
                : ByteString(word.bytes.prefix(128) + Array("... (\(word.count - 128) more bytes)".utf8))
        }
        if all.count > 32 { words.append(ByteString("... (\(all.count - 31) more arguments)")) }
        administration.slowCalls.append(
            SlowLogEntry(
                number: administration.slowCallCount, time: now.wall, microseconds: Int(duration / 1000),
                words: words,
                address: current.address, name: current.name))
        let most = min(integerSetting("slowlog-max-len"), Limits.stateLogEntriesMaximum)
        administration.slowCallCount += 1
        administration.slowCalls.removeFirst(max(administration.slowCalls.count - most, 0))
    }

    /// Returns the arguments of a call with passwords replaced by `(redacted)`.
    private func redactedArguments(_ command: RedisCommand, _ words: ContiguousArray<ByteString>)
        -> [ByteString]
    {
        words.indices.map { position in
            let isSecret =
                switch command.name {
                case "auth": position > 0
                case "acl|setuser": position > 1
                case "hello": words[..<position].suffix(2).contains { $0.equalsKeyword("auth") }
                case "config|set": position > 2 && words[position - 1].equalsKeyword("requirepass")
                default: false
                }
            return isSecret ? "(redacted)" : words[position]
        }
    }

    // MARK: SLOWLOG

    mutating func executeSlowLogGet() throws(RedisError) {
        try checkArgumentCount(atMost: 3)
        let count =
            keyspace.arguments.count == 3
            ? try keyspace.countArgument(2, atLeast: -1, or: "count should be greater than or equal to -1")
            : 10
        let calls = administration.slowCalls.suffix(count < 0 ? .max : count).reversed()
        keyspace.reply.writeArrayHeader(calls.count)
        for call in calls {
            keyspace.reply.writeArrayHeader(6)
            for number in [call.number, Int(call.time.seconds), call.microseconds] {
                keyspace.reply.writeInteger(number)
            }
            replyWithArray(call.words)
            keyspace.reply.writeBulk(call.address)
            keyspace.reply.writeBulk(call.name)
        }
    }

    mutating func executeSlowLogLen() { keyspace.reply.writeInteger(administration.slowCalls.count) }

    mutating func executeSlowLogReset() {
        administration.slowCalls = []
        keyspace.reply.writeOK()
    }

    // MARK: LATENCY

    private func recordLatencySample(event name: String, milliseconds: Int) {
        var event = administration.latencies[name] ?? LatencyHistory()
        let same =
            event.samples.last?.second == now.wall.seconds ? event.samples.removeLast().milliseconds : 0
        event.samples = event.samples.suffix(159) + [(now.wall.seconds, max(same, milliseconds))]
        event.longest = max(event.longest, milliseconds)
        administration.latencies[name] = event
    }

    mutating func executeLatencyLatest() {
        keyspace.reply.writeArrayHeader(administration.latencies.count)
        for name in administration.latencies.keys.sorted() {
            guard let event = administration.latencies[name], let last = event.samples.last else { continue }
            keyspace.reply.writeArrayHeader(4)
            keyspace.reply.writeBulk(name)
            for number in [Int(last.second), last.milliseconds, event.longest] {
                keyspace.reply.writeInteger(number)
            }
        }
    }

    mutating func listLatencyHistory() {
        let samples = administration.latencies[keyspace.arguments[2].text]?.samples ?? []
        keyspace.reply.writeArrayHeader(samples.count)
        for sample in samples {
            keyspace.reply.writeArrayHeader(2)
            keyspace.reply.writeInteger(sample.second)
            keyspace.reply.writeInteger(sample.milliseconds)
        }
    }

    mutating func executeLatencyReset() {
        let names = keyspace.arguments.dropFirst(2)
        let before = administration.latencies.count
        if names.isEmpty { administration.latencies = [:] }
        for name in names { administration.latencies[name.text] = nil }
        keyspace.reply.writeInteger(before - administration.latencies.count)
    }

    // MARK: MONITOR

    mutating func executeMONITOR() throws(RedisError) {
        guard keyspace.mayWait else { throw RedisError("MONITOR isn't allowed for DENY BLOCKING client") }
        guard !current.isMonitor else { return }
        current.isMonitor = true
        administration.monitors.append(current.id)
        refreshPerCommandCheckFlags()
        keyspace.reply.writeOK()
    }

    mutating func stopMonitor(_ client: StateClient) {
        guard client.isMonitor else { return }
        client.isMonitor = false
        administration.monitors.removeAll { $0 == client.id }
        if administration.monitors.isEmpty { administration.monitorLines = [] }
        refreshPerCommandCheckFlags()
    }

    /// Queues a MONITOR line for a call of the current client. A forwarded call is shown on the replica that its client is
    /// connected to, not on the leader. The commands that a script calls are shown where the script runs.
    func queueMonitorLine(_ command: RedisCommand, _ words: ContiguousArray<ByteString>) {
        guard !administration.monitors.isEmpty, !command.flags.contains(.admin),
            current !== guest || keyspace.isInScript,
            administration.monitorLines.count <= Limits.statePushBytesMaximum
        else { return }
        let time = "\(now.wall.seconds)." + String(now.wall.milliseconds % 1000 + 1000).dropFirst() + "000"
        var line = Array(
            "+\(time) [\(keyspace.selected) \(keyspace.isInScript ? "lua" : current.address)]".utf8)
        for word in redactedArguments(command, words) {
            line += [32, 34]
            for byte in word.bytes {
                switch byte {
                case 34, 92: line += [92, byte]
                case 32..<127: line.append(byte)
                case 7...10, 13: line += [92, Array("abtn  r".utf8)[Int(byte) - 7]]
                default: line += [92, UInt8(ascii: "x"), Hex.digit(byte >> 4), Hex.digit(byte & 15)]
                }
            }
            line.append(34)
        }
        administration.monitorLines += line + [13, 10]
    }

    /// Handles the Raft leader's reply to a command of the current client: updates the client's authentication, and shows the
    /// command to MONITOR clients.
    func handleLeaderReply(_ reply: [UInt8], toCommand words: ContiguousArray<ByteString>) {
        if reply.first == UInt8(ascii: "+") { keepAuthenticatedAfterOwnSETUSER(current, command: words) }
        guard !administration.monitors.isEmpty else { return }
        if words[0].equalsKeyword("exec") {
            for call in current.transaction?.calls ?? [] { queueMonitorLine(call.command, call.arguments) }
        }
        if let command = table.command(forArguments: words) { queueMonitorLine(command, words) }
    }

    mutating func flushMonitorLines() {
        let lines = administration.monitorLines
        guard !lines.isEmpty else { return }
        administration.monitorLines = []
        for id in administration.monitors {
            if let client = clients[id] { sendPushMessage(to: client) { $0.bytes += lines } }
        }
    }
}

extension Limits {
    /// The maximum number of distinct error codes in INFO errorstats.
    static let stateErrorCodesMaximum = 128
    /// The maximum number of entries in the slow log and in ACL LOG, regardless of their settings.
    static let stateLogEntriesMaximum = 10_000
}
