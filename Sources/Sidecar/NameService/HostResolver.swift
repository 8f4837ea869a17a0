// The host's own resolver, for the names and addresses that `egress` allows.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Runs the blocking lookups on a limited number of threads; further ones wait for their turn.
final class HostResolver {
    /// The answer of the host's name servers to a query for records.
    enum Records: Sendable {
        /// Their whole response.
        case response([UInt8])
        /// The name that /etc/hosts has for an address.
        case hostName(String)
        case noSuchName
        case noData
        case failure
    }

    private let loop: any EventLoop
    private var running = 0
    private var waiting: [() -> Void] = []

    init(loop: any EventLoop) { self.loop = loop }

    /// Calls back on the event loop, with IPv4 addresses.
    func lookUp(_ host: String, usesSearchList: Bool = true, completion: @escaping (NameLookup) -> Void) {
        ask({ HostResolver.addresses(of: host, usesSearchList) }, orElse: .failure, completion)
    }

    /// Looks up the reverse name of an address, if the kernel finds the address in one of `scopes`.
    func records(
        of address: IPAddress, name: String, type: UInt16, in scopes: Set<AddressScope>,
        completion: @escaping (Records) -> Void
    ) {
        ask({ HostResolver.records(of: address, name, type, scopes) }, orElse: .failure, completion)
    }

    func records(of name: String, type: UInt16, completion: @escaping (Records) -> Void) {
        ask({ HostResolver.records(of: name, type) }, orElse: .failure, completion)
    }

    private func ask<CommandOutput: Sendable>(
        _ question: @escaping @Sendable () -> CommandOutput, orElse failure: CommandOutput,
        _ completion: @escaping (CommandOutput) -> Void
    ) {
        guard running < Limits.resolutionsMaximum else {
            return waiting.append { [unowned self] in ask(question, orElse: failure, completion) }
        }
        running += 1
        let bound = NIOLoopBound((self, completion), eventLoop: loop)
        HostResolver.onThread { [loop] canAsk in
            let answer = canAsk ? question() : failure
            loop.execute {
                let (resolver, completion) = bound.value
                resolver.running -= 1
                completion(answer)
                if !resolver.waiting.isEmpty { resolver.waiting.removeFirst()() }
            }
        }
    }

    // MARK: The thread

    private final class Work: Sendable {
        let run: @Sendable (Bool) -> Void
        init(_ run: @escaping @Sendable (Bool) -> Void) { self.run = run }
    }

    /// Calls `body` with true on a thread of its own, or with false at once where none can be had.
    private static func onThread(_ body: @escaping @Sendable (Bool) -> Void) {
        let work = Unmanaged.passRetained(Work(body))
        var attributes = pthread_attr_t()
        pthread_attr_init(&attributes)
        defer { pthread_attr_destroy(&attributes) }
        pthread_attr_setdetachstate(&attributes, Int32(PTHREAD_CREATE_DETACHED))
        pthread_attr_setstacksize(&attributes, 256 << 10)
        var thread = pthread_t()
        let code = pthread_create(
            &thread, &attributes,
            { argument in
                if let argument { Unmanaged<Work>.fromOpaque(argument).takeRetainedValue().run(true) }
                return nil
            }, work.toOpaque())
        if code != 0 { work.takeRetainedValue().run(false) }
    }

    private static var hostsFile: HostsFile {
        HostsFile(FileBytes.read("/etc/hosts", limit: Limits.smallFileBytesMaximum) ?? [])
    }

    private static func addresses(of host: String, _ usesSearchList: Bool) -> NameLookup {
        // A final dot turns the search list off, but the C library then doesn't find the name in /etc/hosts.
        NameLookup(resolving: usesSearchList || hostsFile.contains(host) ? host : host + ".")
    }

    private static func records(
        of address: IPAddress, _ name: String, _ type: UInt16, _ scopes: Set<AddressScope>
    ) -> Records {
        guard let scope = scope(of: address) else { return .failure }
        guard scopes.contains(scope) else { return .noSuchName }
        if type == DNSQuestion.Kind.ptr.rawValue, let known = hostsFile.name(of: address) {
            return .hostName(known)
        }
        return records(of: name, type)
    }

    /// Asks the kernel as the user-space stack does for a flow, which sends nothing. Nil if the kernel can't be asked.
    private static func scope(of address: IPAddress) -> AddressScope? {
        guard let number = address.v4 else { return .elsewhere }
        switch mesh_address_place(number.bigEndian) {
        case Int32(MESH_PLACE_HOST): return .host
        case Int32(MESH_PLACE_LINK): return .link
        case Int32(MESH_PLACE_ELSEWHERE): return .elsewhere
        default: return nil
        }
    }

    private static func records(of name: String, _ type: UInt16) -> Records {
        var response = [UInt8](repeating: 0, count: Limits.dnsResponseBytesMaximum)
        let count = mesh_query_records(name, type, &response, Int32(response.count))
        switch count {
        case 0...: return .response(Array(response.prefix(Int(count))))
        case Int32(MESH_NO_SUCH_NAME): return .noSuchName
        case Int32(MESH_NO_SUCH_RECORDS): return .noData
        default: return .failure
        }
    }
}
