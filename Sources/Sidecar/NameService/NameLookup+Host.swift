// Resolves a name by the host's name service switch. Unlike getaddrinfo(3), gethostbyname_r(3) reports the chain of CNAME records.

import Glibc
import Identity
import Primitives
import SidecarProtocol
import Workloads

extension NameLookup {
    /// Blocks for as long as the resolver takes.
    init(resolving name: String) {
        var size: Int = 4_096
        // The entry of the longest DNS response needs a few times the response's size.
        while size <= 16 * Limits.dnsResponseBytesMaximum {
            if let result = NameLookup.attempt(name, bufferSize: size) {
                self = result
                return
            }
            size *= 4
        }
        self = .failure
    }

    /// Nil if the buffer is too small.
    private static func attempt(_ name: String, bufferSize: Int) -> NameLookup? {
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
        for item in items(of: entry.h_addr_list) {
            let address = IPAddress(
                v4: UInt32(bigEndian: UnsafeRawPointer(item).loadUnaligned(as: UInt32.self)))
            if !addresses.contains(address) { addresses.append(address) }
        }
        let names: [String] = (items(of: entry.h_aliases) + [entry.h_name].compactMap { $0 }).map {
            String(cString: $0)
        }
        return .addresses(addresses, aliases: NameLookup.aliases(of: name, among: names))
    }

    /// The elements of a C array that ends with a null pointer.
    private static func items(of list: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?)
        -> [UnsafeMutablePointer<CChar>]
    {
        var found: [UnsafeMutablePointer<CChar>] = []
        while let item = list?[found.count] { found.append(item) }
        return found
    }
}
