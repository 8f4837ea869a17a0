// The host's own resolver, for the names that `egress` lists.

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
        case noSuchName
        case noData
        case failure
    }

    private let loop: any EventLoop
    private var running = 0
    private var waiting: [() -> Void] = []

    init(loop: any EventLoop) { self.loop = loop }

    /// Calls back on the event loop, with IPv4 addresses.
    func lookUp(_ host: String, completion: @escaping (NameLookup) -> Void) {
        ask({ HostResolver.addresses(of: host) }, orElse: .failure, completion)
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

    private static func addresses(of host: String) -> NameLookup {
        do {
            var found: [IPAddress] = []
            for entry in try ResolvedAddress.all(of: host, family: AF_INET) {
                if let address = entry.endpoint?.address, !found.contains(address) { found.append(address) }
            }
            return .addresses(found)
        } catch {
            switch error.code {
            case EAI_NONAME: return .noSuchName
            // glibc's codes for a name that has no address, or none of this family.
            case -5, -9: return .addresses([])
            default: return .failure
            }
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
