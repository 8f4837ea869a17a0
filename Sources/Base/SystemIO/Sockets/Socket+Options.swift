// Socket options, and the addresses and credentials of a socket's two ends.

import CLinuxShims
import Glibc
import Primitives

extension Socket {
    package struct Option {
        fileprivate let level: Int32
        fileprivate let name: Int32

        package static func socketLevel(_ name: Int32) -> Option { Option(level: SOL_SOCKET, name: name) }
        package static func tcp(_ name: Int32) -> Option { Option(level: Int32(IPPROTO_TCP), name: name) }
        package static func ip(_ name: Int32) -> Option { Option(level: Int32(IPPROTO_IP), name: name) }
        package static func ipv6(_ name: Int32) -> Option { Option(level: Int32(IPPROTO_IPV6), name: name) }

        package static var reuseAddress: Option { socketLevel(SO_REUSEADDR) }
        package static var sendBuffer: Option { socketLevel(SO_SNDBUF) }
        /// SO_OOBINLINE, which keeps an urgent byte in the stream. The kernel would otherwise remove it.
        package static var urgentInline: Option { socketLevel(SO_OOBINLINE) }
        package static var noDelay: Option { tcp(TCP_NODELAY) }
        /// IP_RECVERR and IPV6_RECVERR, which are outside glibc's module map.
        package static var receiveErrors: Option { ip(11) }
        package static var ipv6ReceiveErrors: Option { ipv6(25) }
        /// IPV6_V6ONLY, which is outside glibc's module map.
        package static var ipv6Only: Option { ipv6(26) }
    }

    @discardableResult
    package static func set(_ option: Option, to value: Int32 = 1, on socket: Int32) -> Bool {
        setOptionValue(value, option, socket)
    }

    /// Sets an option whose value is a structure.
    @discardableResult
    package static func set(_ option: Option, bytes: [UInt8], on socket: Int32) -> Bool {
        setsockopt(socket, option.level, option.name, bytes, socklen_t(bytes.count)) == 0
    }

    package static func value(_ option: Option, of socket: Int32) -> Int32? {
        optionValue(Int32(0), option, socket)
    }

    /// Returns and clears the socket's pending error: the errno that ended the connection or the attempt to connect, or 0 for none.
    package static func pendingError(of socket: Int32) -> Int32 {
        value(.socketLevel(SO_ERROR), of: socket) ?? errno
    }

    // MARK: Timeouts of blocking sockets

    package static func setTimeouts(milliseconds: Int, on socket: Int32) {
        setReceiveTimeout(milliseconds: milliseconds, on: socket)
        setSendTimeout(milliseconds: milliseconds, on: socket)
    }

    package static func setReceiveTimeout(milliseconds: Int, on socket: Int32) {
        _ = setOptionValue(makeTimeval(milliseconds), .socketLevel(SO_RCVTIMEO), socket)
    }

    /// Sets the send timeout, which also limits the time to connect.
    package static func setSendTimeout(milliseconds: Int, on socket: Int32) {
        _ = setOptionValue(makeTimeval(milliseconds), .socketLevel(SO_SNDTIMEO), socket)
    }

    static func receiveTimeoutSeconds(of socket: Int32) -> Int {
        optionValue(timeval(), .socketLevel(SO_RCVTIMEO), socket)?.tv_sec ?? 0
    }

    private static func makeTimeval(_ milliseconds: Int) -> timeval {
        timeval(tv_sec: milliseconds / 1_000, tv_usec: milliseconds % 1_000 * 1_000)
    }

    // MARK: Local and peer addresses

    /// Returns the socket's local address and port, or nil for a Unix socket or on failure.
    package static func localEndpoint(of socket: Int32) -> Endpoint? {
        Endpoint.callCapturingEndpoint { Int(getsockname(socket, $0, $1)) }.endpoint
    }

    /// Returns the peer's address and port, or nil for a Unix socket or a socket that is no longer connected.
    package static func peerEndpoint(of socket: Int32) -> Endpoint? {
        Endpoint.callCapturingEndpoint { Int(getpeername(socket, $0, $1)) }.endpoint
    }

    /// Returns the process id and user id of the peer of a Unix socket.
    package static func peerCredentials(of socket: Int32) -> (process: pid_t, user: uid_t)? {
        var process: pid_t = 0
        var user: uid_t = 0
        return mesh_peer_credentials(socket, &process, &user) == 0 ? (process, user) : nil
    }

    package static func peerIsOwnUserOrRoot(_ socket: Int32) -> Bool {
        peerCredentials(of: socket).map { $0.user == geteuid() || $0.user == 0 } ?? false
    }

    private static func setOptionValue(_ value: some BitwiseCopyable, _ option: Option, _ socket: Int32)
        -> Bool
    {
        withUnsafeBytes(of: value) {
            setsockopt(socket, option.level, option.name, $0.baseAddress, socklen_t($0.count)) == 0
        }
    }

    private static func optionValue<Value: BitwiseCopyable>(_ blank: Value, _ option: Option, _ socket: Int32)
        -> Value?
    {
        var value = blank
        var size = socklen_t(MemoryLayout<Value>.size)
        let result = withUnsafeMutableBytes(of: &value) {
            getsockopt(socket, option.level, option.name, $0.baseAddress, &size)
        }
        return result == 0 ? value : nil
    }
}
