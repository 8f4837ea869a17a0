// sd_notify(3) for a workload that can't reach the service manager's socket, and whose process id the
// service manager wouldn't know: the launcher is the service's main process, and speaks for it.

import CLinuxShims
import Glibc
import SystemIO

struct NotifyRelay {
    /// The size limit of a relayed datagram.
    static let bytesMaximum = 4096

    let socket: Int32
    private let manager: String

    /// Listens in the workload's stead.
    init(_ plan: NotifyPlan) throws(LaunchFailure) {
        manager = plan.manager
        socket = try checked(
            Socket.bound(to: plan.relay, .datagrams, isBlocking: false) ?? -1,
            "cannot listen on \(plan.relay)"
        )
    }

    /// Passes on what has arrived. A datagram that can't be passed on is lost, as it would be if the
    /// service manager's queue were full.
    func relay() {
        var descriptors = [Int32](repeating: -1, count: MESH_DESCRIPTORS_MAXIMUM)
        var buffer = [UInt8](repeating: 0, count: NotifyRelay.bytesMaximum)
        while true {
            var count = 0
            var sender: pid_t = 0
            let size = mesh_receive(
                socket, &buffer, buffer.count, &descriptors, descriptors.count, &count, &sender)
            if size < 0, errno == EMSGSIZE { continue }
            guard size >= 0 else { return }
            let text = NotifyRelay.filtered(String(decoding: buffer[..<size], as: UTF8.self))
            if !text.isEmpty, let address = UnixAddress(manager) {
                Socket.sendDatagram(Array(text.utf8), by: socket, to: address)
            }
            // Only now: whoever waits for a barrier sees it fall when its descriptor is closed.
            for descriptor in descriptors.prefix(count) { close(descriptor) }
        }
    }

    /// Without the lines that are about process ids and descriptors of the workload.
    static func filtered(_ text: String) -> String {
        let withheld = ["MAINPID=", "MAINPIDFDID=", "FDSTORE=", "FDSTOREREMOVE=", "FDNAME=", "BARRIER="]
        return text.split(separator: "\n").filter { line in !withheld.contains { line.hasPrefix($0) } }
            .joined(separator: "\n")
    }
}

/// The address of a service manager's socket: a path, or an abstract name after `@`.
struct UnixAddress: SocketAddressable {
    private var address = sockaddr_un()
    private let size: socklen_t

    /// Nil where the name is too long.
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
