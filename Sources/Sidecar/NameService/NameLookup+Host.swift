// Resolves a name through the host's name service switch. Uses gethostbyname_r(3), which reports the CNAME chain, unlike
// getaddrinfo(3).

import Glibc
import Identity
import Primitives
import SidecarProtocol
import Workloads

extension DNSLookupResult {
    /// Resolves `name`, blocking until the resolver returns.
    init(resolving name: String) {
        var size: Int = 4_096
        // Grow the buffer as needed: the `hostent` for the largest DNS response takes several times the response's size.
        while size <= 16 * Limits.dnsResponseBytesMaximum {
            if let result = DNSLookupResult.resolve(name, bufferSize: size) {
                self = result
                return
            }
            size *= 4
        }
        self = .failure
    }

    /// Performs the lookup with a buffer of `bufferSize` bytes. Returns nil if the buffer is too small.
    private static func resolve(_ name: String, bufferSize: Int) -> DNSLookupResult? {
        let buffer: UnsafeMutablePointer<CChar> = .allocate(capacity: bufferSize)
        defer { buffer.deallocate() }
        var entry: hostent = hostent()
        var result: UnsafeMutablePointer<hostent>?
        var reason: Int32 = 0
        let code: Int32 = gethostbyname_r(name, &entry, buffer, bufferSize, &result, &reason)
        guard code != ERANGE else { return nil }
        guard result != nil else {
            switch reason {
            case HOST_NOT_FOUND: return .noSuchName
            case NO_DATA: return .addresses([])
            default: return .failure
            }
        }
        var addresses: [IPAddress] = []
        for item in nullTerminatedElements(of: entry.h_addr_list) {
            let address = IPAddress(
                v4: UInt32(bigEndian: UnsafeRawPointer(item).loadUnaligned(as: UInt32.self)))
            if !addresses.contains(address) { addresses.append(address) }
        }
        let names: [String] = (nullTerminatedElements(of: entry.h_aliases) + [entry.h_name].compactMap { $0 })
            .map {
                String(cString: $0)
            }
        return .addresses(addresses, aliases: DNSLookupResult.cnameChain(of: name, in: names))
    }

    /// The elements of a C array that ends with a null pointer.
    private static func nullTerminatedElements(of list: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?)
        -> [UnsafeMutablePointer<CChar>]
    {
        var found: [UnsafeMutablePointer<CChar>] = []
        while let item = list?[found.count] { found.append(item) }
        return found
    }
}
