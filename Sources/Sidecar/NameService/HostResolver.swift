// The host's own resolver, for the names and addresses that `egress` allows.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Runs each blocking lookup on a thread of its own, so that none waits for another. A lookup past the limit fails at once.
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
    private let runningMaximum: Int
    private let onRefusal: () -> Void
    private let timeout: TimeAmount
    private var running = 0

    /// - Parameters:
    ///   - timeout: the C library waits forever for an answer over TCP, and later questions for that name would join the wait.
    ///   - onRefusal: called for each lookup that fails because it can't get a thread.
    init(
        loop: any EventLoop, runningMaximum: Int = 1, timeout: TimeAmount = .seconds(30),
        onRefusal: @escaping () -> Void = {}
    ) {
        self.loop = loop
        self.runningMaximum = runningMaximum
        self.timeout = timeout
        self.onRefusal = onRefusal
    }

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

    func ask<CommandOutput: Sendable>(
        _ question: @escaping @Sendable () -> CommandOutput, orElse failure: CommandOutput,
        _ completion: @escaping (CommandOutput) -> Void
    ) {
        let pending = NIOLoopBoundBox<((CommandOutput) -> Void)?>(completion, eventLoop: loop)
        let finish: @Sendable (CommandOutput) -> Void = { pending.value.take()?($0) }
        let timer: Scheduled<Void> = loop.scheduleTask(in: timeout) { finish(failure) }
        let resolver = NIOLoopBound(self, eventLoop: loop)
        let isStarted: Bool =
            running < runningMaximum
            && HostResolver.startThread { [loop] in
                let answer = question()
                loop.execute {
                    resolver.value.running -= 1
                    timer.cancel()
                    finish(answer)
                }
            }
        guard !isStarted else {
            running += 1
            return
        }
        onRefusal()
        timer.cancel()
        // The caller may be in the middle of the core's effects.
        loop.execute { finish(failure) }
    }

    // MARK: The thread

    private final class Work: Sendable {
        let run: @Sendable () -> Void
        init(_ run: @escaping @Sendable () -> Void) { self.run = run }
    }

    /// - Returns: false if the system has no thread to give.
    private static func startThread(_ body: @escaping @Sendable () -> Void) -> Bool {
        let work = Unmanaged.passRetained(Work(body))
        var attributes = pthread_attr_t()
        pthread_attr_init(&attributes)
        defer { pthread_attr_destroy(&attributes) }
        pthread_attr_setdetachstate(&attributes, Int32(PTHREAD_CREATE_DETACHED))
        // glibc keeps 40 MiB of ended threads' stacks with some used pages each, so larger stacks leave fewer pages behind.
        pthread_attr_setstacksize(&attributes, 1 << 20)
        var thread = pthread_t()
        let code = pthread_create(
            &thread, &attributes,
            { argument in
                if let argument { Unmanaged<Work>.fromOpaque(argument).takeRetainedValue().run() }
                return nil
            }, work.toOpaque())
        if code != 0 { work.release() }
        return code == 0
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
        // The pages of an uninitialized buffer take no memory while the lookup waits.
        let response: UnsafeMutableBufferPointer<UInt8> = .allocate(capacity: Limits.dnsResponseBytesMaximum)
        defer { response.deallocate() }
        let count = mesh_query_records(name, type, response.baseAddress, Int32(response.count))
        switch count {
        case 0...: return .response(Array(response.prefix(Int(count))))
        case Int32(MESH_NO_SUCH_NAME): return .noSuchName
        case Int32(MESH_NO_SUCH_RECORDS): return .noData
        default: return .failure
        }
    }
}
