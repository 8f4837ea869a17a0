// Requests a dedicated cgroup for this process from systemd: a transient scope, as with `systemd-run --scope`.
//
// Theory of operation
//
//   The request is a single D-Bus call on systemd's private socket, with no bus daemon involved. systemd moves the process, even
//   out of a login session, which a non-root user can't do. Running `systemd-run` wouldn't work, because it only moves itself.

import Glibc
import SystemIO

struct SystemdScopeRequest {
    let name: String
    let process: pid_t

    /// Sends the request to systemd's socket at `path`, and waits until the process is in a new cgroup that it may subdivide.
    func send(to path: String) throws(LaunchFailure) {
        let connection = Socket.makeConnected(to: path, isBlocking: true) {
            Socket.setTimeouts(milliseconds: 5_000, on: $0)
        }
        let socket = try checked(connection ?? -1, "cannot connect to systemd at \(path)")
        defer { close(socket) }
        // The kernel identifies this process to systemd. D-Bus expects the user ID's decimal digits, encoded in hexadecimal.
        let user = "\(geteuid())".utf8.map { "3\($0 - UInt8(ascii: "0"))" }.joined()
        StandardStreams.write(Array("\0AUTH EXTERNAL \(user)\r\n".utf8), to: socket)
        let reader = DBusReader(socket: socket)
        guard reader.readLine()?.hasPrefix("OK ") == true else {
            throw LaunchFailure("systemd at \(path) rejected authentication", fix: "")
        }
        let before = FileBytes.read("/proc/\(process)/cgroup")
        StandardStreams.write(Array("BEGIN\r\n".utf8) + encodeMethodCall(), to: socket)
        try reader.awaitReply()
        // Wait for the cgroup to change, because systemd replies before it moves the process.
        for _ in 0..<2_000 where FileBytes.read("/proc/\(process)/cgroup") == before { usleep(1_000) }
        guard FileBytes.read("/proc/\(process)/cgroup") != before else {
            throw LaunchFailure(
                "timed out after 2 s waiting for systemd to create \(name)", fix: "see systemctl status")
        }
    }

    func encodeMethodCall() -> [UInt8] {
        var body = DBusWriter()
        body.writeString(name)
        body.writeString("fail")
        body.writeArray(alignment: 8) { properties in
            func addProperty(_ name: String, _ type: String, _ write: (inout DBusWriter) -> Void) {
                properties.align(8)
                properties.writeString(name)
                properties.writeSignature(type)
                write(&properties)
            }
            addProperty("Description", "s") { $0.writeString("mesh: a workload with limits") }
            addProperty("PIDs", "au") { value in
                value.writeArray(alignment: 4) { $0.writeUInt32(UInt32(process)) }
            }
            addProperty("Delegate", "b") { $0.writeUInt32(1) }
            addProperty("CollectMode", "s") { $0.writeString("inactive-or-failed") }
            // Order the scope so that at shutdown the runner stops the workload before systemd does.
            addProperty("Before", "as") { value in
                value.writeArray(alignment: 4) { $0.writeString("mesh-runner.service") }
            }
        }
        // The list of auxiliary units is empty.
        body.writeArray(alignment: 8) { _ in }
        return DBusWriter.encodeMethodCall(
            "StartTransientUnit", of: "org.freedesktop.systemd1.Manager", at: "/org/freedesktop/systemd1",
            "ssa(sv)a(sa(sv))", body.bytes)
    }
}

/// Serializes values in the little-endian D-Bus wire format.
struct DBusWriter {
    private(set) var bytes: [UInt8] = []

    mutating func align(_ size: Int) { while bytes.count % size != 0 { bytes.append(0) } }

    mutating func writeUInt32(_ value: UInt32) {
        align(4)
        withUnsafeBytes(of: value.littleEndian) { bytes += $0 }
    }

    mutating func writeString(_ text: String) {
        writeUInt32(UInt32(text.utf8.count))
        bytes += Array(text.utf8) + [0]
    }

    mutating func writeSignature(_ text: String) {
        bytes += [UInt8(text.utf8.count)] + Array(text.utf8) + [0]
    }

    /// Writes an array. `alignment` is that of its elements; the padding before the first element isn't included in the length.
    mutating func writeArray(alignment: Int, _ elements: (inout DBusWriter) -> Void) {
        writeUInt32(0)
        let place = bytes.count - 4
        align(alignment)
        let start = bytes.count
        elements(&self)
        let count = UInt32(bytes.count - start)
        withUnsafeBytes(of: count.littleEndian) { bytes.replaceSubrange(place..<place + 4, with: $0) }
    }

    static func encodeMethodCall(
        _ member: String, of interface: String, at path: String, _ types: String, _ body: [UInt8]
    ) -> [UInt8] {
        var message = DBusWriter()
        // The header: little-endian, method call, no flags, protocol version 1.
        message.bytes = [UInt8(ascii: "l"), 1, 0, 1]
        message.writeUInt32(UInt32(body.count))
        // The message's serial number.
        message.writeUInt32(1)
        message.writeArray(alignment: 8) { fields in
            for (code, type, value) in [(1, "o", path), (2, "s", interface), (3, "s", member)]
                as [(UInt8, String, String)]
            {
                fields.align(8)
                fields.bytes.append(code)
                fields.writeSignature(type)
                fields.writeString(value)
            }
            fields.align(8)
            fields.bytes.append(8)
            fields.writeSignature("g")
            fields.writeSignature(types)
        }
        message.align(8)
        return message.bytes + body
    }
}

/// Reads D-Bus replies: the authentication line, then binary messages.
struct DBusReader {
    let socket: Int32

    func readLine() -> String? {
        var line: [UInt8] = []
        while line.count < 1024, let byte = readBytes(1)?.first {
            if byte == UInt8(ascii: "\n") { return String(decoding: line, as: UTF8.self) }
            line.append(byte)
        }
        return nil
    }

    /// Waits for the method's reply, skipping signals, and throws if it is an error. Only one call is sent, so the first reply
    /// belongs to it.
    func awaitReply() throws(LaunchFailure) {
        while let head = readBytes(16) {
            let isLittle = head[0] == UInt8(ascii: "l")
            func decodeInteger(_ bytes: ArraySlice<UInt8>) -> Int {
                (isLittle ? Array(bytes.reversed()) : Array(bytes)).reduce(0) { $0 << 8 | Int($1) }
            }
            let fields = (decodeInteger(head[12..<16]) + 7) & ~7
            let length = decodeInteger(head[4..<8])
            guard fields + length <= 1 << 20, readBytes(fields) != nil, let body = readBytes(length) else {
                break
            }
            if head[1] == 2 { return }
            guard head[1] == 3 else { continue }
            let text = body.dropFirst(4).prefix { $0 != 0 }
            throw LaunchFailure(
                "systemd refused to create a scope: \(String(decoding: text, as: UTF8.self))", fix: "")
        }
        throw LaunchFailure("systemd did not respond", fix: "")
    }

    private func readBytes(_ count: Int) -> [UInt8]? {
        var bytes = [UInt8](repeating: 0, count: count)
        var filled = 0
        while filled < count {
            let more = bytes.withUnsafeMutableBytes { read(socket, $0.baseAddress! + filled, count - filled) }
            if more < 0, errno == EINTR { continue }
            guard more > 0 else { return nil }
            filled += more
        }
        return bytes
    }
}
