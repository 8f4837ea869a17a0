// An address, such as a path or an IP endpoint, that can be converted to the kernel's `sockaddr`.

import Glibc
import Primitives

package protocol SocketAddressable {
    /// AF_UNIX, AF_INET or AF_INET6.
    var socketFamily: Int32 { get }

    /// Calls `call` with the `sockaddr`. Returns -1 with errno set if the address can't be converted.
    func withSocketAddress(_ call: (UnsafePointer<sockaddr>, socklen_t) -> Int32) -> Int32
}

/// A string is treated as the path of a Unix socket. The path may be longer than a `sockaddr_un` holds.
extension String: SocketAddressable {
    package var socketFamily: Int32 { AF_UNIX }

    package func withSocketAddress(_ call: (UnsafePointer<sockaddr>, socklen_t) -> Int32) -> Int32 {
        SocketPath.withAddress(self, call)
    }
}

extension Endpoint: SocketAddressable {
    package var socketFamily: Int32 { address.isIPv4 ? AF_INET : AF_INET6 }

    /// Calls `call` with a `sockaddr_in` or `sockaddr_in6`. The layout is the family in host byte order, the port, and then
    /// either the IPv4 address, or the flow information, IPv6 address and scope.
    package func withSocketAddress(_ call: (UnsafePointer<sockaddr>, socklen_t) -> Int32) -> Int32 {
        let isIPv4 = address.isIPv4
        return withUnsafeTemporaryAllocation(byteCount: 28, alignment: 8) { raw in
            raw.initializeMemory(as: UInt8.self, repeating: 0)
            raw.storeBytes(of: sa_family_t(isIPv4 ? AF_INET : AF_INET6), as: sa_family_t.self)
            raw.storeBytes(of: port.bigEndian, toByteOffset: 2, as: UInt16.self)
            if let number = address.v4 {
                raw.storeBytes(of: number.bigEndian, toByteOffset: 4, as: UInt32.self)
            } else {
                raw.storeBytes(of: address.high.bigEndian, toByteOffset: 8, as: UInt64.self)
                raw.storeBytes(of: address.low.bigEndian, toByteOffset: 16, as: UInt64.self)
            }
            return call(
                raw.baseAddress!.assumingMemoryBound(to: sockaddr.self), isIPv4 ? 16 : 28)
        }
    }

    /// Decodes a `sockaddr_in` or `sockaddr_in6`. An IPv4-mapped address (`::ffff:…`) becomes IPv4.
    package init?(raw: UnsafeRawBufferPointer) {
        func bigEndianNumber<Number: FixedWidthInteger>(at offset: Int) -> Number {
            Number(bigEndian: raw.loadUnaligned(fromByteOffset: offset, as: Number.self))
        }
        guard raw.count >= 8 else { return nil }
        let port: UInt16 = bigEndianNumber(at: 2)
        switch Int32(raw.loadUnaligned(as: sa_family_t.self)) {
        case AF_INET: self.init(IPAddress(v4: bigEndianNumber(at: 4)), port)
        case AF_INET6 where raw.count >= 24:
            let (high, low): (UInt64, UInt64) = (bigEndianNumber(at: 8), bigEndianNumber(at: 16))
            let isMapped = high == 0 && low >> 32 == 0xFFFF
            self.init(
                isMapped
                    ? IPAddress(v4: UInt32(truncatingIfNeeded: low)) : IPAddress(high: high, low: low), port)
        default: return nil
        }
    }

    /// Runs a system call that fills in a `sockaddr`, and returns its result and the endpoint. A negative result means failure.
    @inline(__always)
    static func callCapturingEndpoint(
        _ call: (UnsafeMutablePointer<sockaddr>, UnsafeMutablePointer<socklen_t>) -> Int
    ) -> (result: Int, endpoint: Endpoint?) {
        withUnsafeTemporaryAllocation(byteCount: 128, alignment: 8) { raw in
            var size = socklen_t(raw.count)
            let result = call(raw.baseAddress!.assumingMemoryBound(to: sockaddr.self), &size)
            guard result >= 0 else { return (result, nil) }
            return (result, Endpoint(raw: UnsafeRawBufferPointer(rebasing: raw.prefix(Int(size)))))
        }
    }
}

/// An address returned by the system's resolver. Unlike an `Endpoint`, it retains the interface of a link-local address.
package struct ResolvedAddress: SocketAddressable {
    package struct Failure: Error {
        /// The error code of getaddrinfo(3), such as EAI_NONAME.
        package let code: Int32
    }

    package let socketFamily: Int32
    private let bytes: [UInt8]

    package var endpoint: Endpoint? { bytes.withUnsafeBytes { Endpoint(raw: $0) } }

    package func withSocketAddress(_ call: (UnsafePointer<sockaddr>, socklen_t) -> Int32) -> Int32 {
        bytes.withUnsafeBytes {
            call($0.baseAddress!.assumingMemoryBound(to: sockaddr.self), socklen_t($0.count))
        }
    }

    /// Resolves a host to all its addresses, blocking until the resolver answers.
    ///
    /// - Parameter isNumeric: whether to accept only numeric addresses, and reject names.
    package static func resolveAll(
        of host: String, port: UInt16? = nil, family: Int32 = AF_UNSPEC, isNumeric: Bool = false
    ) throws(Failure) -> [ResolvedAddress] {
        var hints = addrinfo()
        hints.ai_family = family
        hints.ai_flags = isNumeric ? AI_NUMERICHOST : 0
        // Specify a socket type, because otherwise each address is returned once per type.
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        var list: UnsafeMutablePointer<addrinfo>?
        let code = getaddrinfo(host, port.map { String($0) }, &hints, &list)
        guard code == 0, let list else { throw Failure(code: code) }
        defer { freeaddrinfo(list) }
        return sequence(first: list.pointee) { $0.ai_next?.pointee }.map { entry in
            let bytes = UnsafeRawBufferPointer(start: entry.ai_addr, count: Int(entry.ai_addrlen))
            return ResolvedAddress(socketFamily: entry.ai_family, bytes: Array(bytes))
        }
    }
}
