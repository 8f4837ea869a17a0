// Relays sd_notify(3) messages for the workload. The workload can't reach the service manager's socket, and the manager doesn't
// know its PID. The launcher is the service's main process, so it sends the messages on the workload's behalf.

import CLinuxShims
import Glibc
import SystemIO

struct SystemdNotifyRelay {
    /// The size limit of a relayed datagram.
    static let bytesMaximum = 4096

    let socket: Int32
    private let manager: String

    /// Binds the socket that the workload uses in place of the service manager's.
    init(_ plan: SystemdNotifySocketPaths) throws(LaunchFailure) {
        manager = plan.manager
        socket = try checked(
            Socket.makeBound(to: plan.relay, .datagrams, isBlocking: false) ?? -1,
            "cannot listen on \(plan.relay)"
        )
    }

    /// Forwards all pending messages. A datagram that can't be forwarded is dropped, as it would be if the service manager's
    /// queue were full.
    func forwardPendingMessages() {
        var descriptors = [Int32](repeating: -1, count: MESH_DESCRIPTORS_MAXIMUM)
        var buffer = [UInt8](repeating: 0, count: SystemdNotifyRelay.bytesMaximum)
        while true {
            var count = 0
            var sender: pid_t = 0
            let size = mesh_receive(
                socket, &buffer, buffer.count, &descriptors, descriptors.count, &count, &sender)
            if size < 0, errno == EMSGSIZE { continue }
            guard size >= 0 else { return }
            let text = SystemdNotifyRelay.removingPIDAndFDLines(
                String(decoding: buffer[..<size], as: UTF8.self))
            if !text.isEmpty, let address = UnixAddress(manager) {
                Socket.sendDatagram(Array(text.utf8), by: socket, to: address)
            }
            // Close the received descriptors only after forwarding the message. A sender that uses an sd_notify barrier waits
            // until its descriptor is closed.
            for descriptor in descriptors.prefix(count) { close(descriptor) }
        }
    }

    /// Returns `text` without the lines that refer to the workload's PIDs or file descriptors.
    static func removingPIDAndFDLines(_ text: String) -> String {
        let withheld = ["MAINPID=", "MAINPIDFDID=", "FDSTORE=", "FDSTOREREMOVE=", "FDNAME=", "BARRIER="]
        return text.split(separator: "\n").filter { line in !withheld.contains { line.hasPrefix($0) } }
            .joined(separator: "\n")
    }
}

/// The address of a service manager's socket: a path, or an abstract name after `@`.
struct UnixAddress: SocketAddressable {
    private var address = sockaddr_un()
    private let size: socklen_t

    /// Returns nil if `name` is empty or too long for a socket address.
    init?(_ name: String) {
        var bytes = Array(name.utf8)
        let capacity = MemoryLayout.size(ofValue: address.sun_path)
        guard !bytes.isEmpty, bytes.count < capacity else { return nil }
        let isAbstract = bytes[0] == UInt8(ascii: "@")
        if isAbstract { bytes[0] = 0 }
        address.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: bytes) }
        let head = MemoryLayout<sockaddr_un>.offset(of: \.sun_path)!
        size = socklen_t(head + bytes.count + (isAbstract ? 0 : 1))
    }

    var socketFamily: Int32 { AF_UNIX }

    func withSocketAddress(_ call: (UnsafePointer<sockaddr>, socklen_t) -> Int32) -> Int32 {
        withUnsafePointer(to: address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { call($0, size) }
        }
    }
}
