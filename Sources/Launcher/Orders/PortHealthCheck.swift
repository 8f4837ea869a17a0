// Runs a health check of the workload's port. The checking process is inside the workload, has a program's privileges, and
// executes nothing.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct PortHealthCheck {
    let probe: HealthCheckPortProbe
    /// The workload's mesh address, which may be the only address that the program listens on.
    let own: UInt32

    private static let lineBytesMaximum = 1_024

    /// Runs the probe and exits: with 0 if healthy, otherwise with 1 after printing the reason to stdout. The process that
    /// requested the probe enforces the timeout.
    func run() -> Never {
        if let reason = failureReason() {
            StandardStreams.write(Array("\(reason)\n".utf8), to: 1)
            _exit(1)
        }
        _exit(0)
    }

    private func failureReason() -> String? {
        if probe.path == nil, let listeners = listeningSockets() {
            return PortHealthCheck.failureReason(forListeners: listeners, port: probe.port)
        }
        guard let connection = connectToProgram() else { return "port \(probe.port): \(errorText(errno))" }
        defer { close(connection) }
        guard let path = probe.path else { return nil }
        let fields = [
            "Host: localhost:\(probe.port)", "User-Agent: mesh", "Accept: */*", "Connection: close",
        ]
        let request = HTTPMessageHead.encodeRequest("GET", path, fields: fields)
        let call = HTTPClient.sendRequest(request, on: connection, milliseconds: nil) {
            $0.count >= PortHealthCheck.lineBytesMaximum || $0.contains(UInt8(ascii: "\n"))
        }
        if let code = call.sendFailure { return "port \(probe.port): \(errorText(code))" }
        return PortHealthCheck.failureReason(
            forHTTPResponse: Array(call.received.prefix(PortHealthCheck.lineBytesMaximum)))
    }

    /// Returns the port's listening sockets from the kernel's socket table, or nil if the table can't be read completely. This
    /// avoids connecting, because a program may accept only one connection and can't distinguish a probe from a real client.
    private func listeningSockets() -> [mesh_listener]? {
        let diagnosis = mesh_diagnosis_socket()
        guard diagnosis >= 0 else { return nil }
        defer { close(diagnosis) }
        var found = [mesh_listener](repeating: mesh_listener(), count: 1_024)
        let count = mesh_listeners(diagnosis, 0, &found, Int32(found.count))
        guard count >= 0, count < found.count else { return nil }
        return found[..<Int(count)].filter { listener in
            let bytes = withUnsafeBytes(of: listener.address) { Array($0.prefix(Int(listener.address_size))) }
            guard listener.port == probe.port, let address = IPAddress(bytes) else { return false }
            return ListenerAddress(address, isIPv6Only: listener.is_ipv6_only != 0)
                .isReachableFromMesh(ipv4Address: IPAddress(v4: own), ipv6Address: IPAddress(high: 0, low: 1))
        }
    }

    /// Returns why a port with these listeners is unhealthy, or nil if it is healthy.
    static func failureReason(forListeners listeners: [mesh_listener], port: UInt16) -> String? {
        if listeners.isEmpty { return "port \(port): \(errorText(ECONNREFUSED))" }
        let isStuck = listeners.allSatisfy { $0.is_full != 0 }
        return isStuck ? "port \(port): not accepting connections (listen queue is full)" : nil
    }

    /// Returns why an HTTP response is unhealthy, or nil if its status is a success or redirect.
    static func failureReason(forHTTPResponse answer: [UInt8]) -> String? {
        let head = HTTPMessageHead(parsing: answer)
        guard let status = head.status else {
            return answer.isEmpty ? "no HTTP response" : "invalid HTTP response"
        }
        return (200..<400).contains(status) ? nil : head.startLine
    }

    /// Connects to the port on the loopback addresses, then the mesh address. Returns nil with the first attempt's errno if all fail.
    private func connectToProgram() -> Int32? {
        var first: Int32?
        for address in [IPAddress(v4: 0x7F00_0001), IPAddress(high: 0, low: 1), IPAddress(v4: own)] {
            if let connection = Socket.makeConnected(to: Endpoint(address, probe.port), isBlocking: true) {
                return connection
            }
            first = first ?? errno
        }
        errno = first ?? ECONNREFUSED
        return nil
    }
}
