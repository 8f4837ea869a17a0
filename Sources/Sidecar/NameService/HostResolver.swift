// Looks up names and addresses with the host's resolver, for example those that `egress` allows.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// Runs each blocking DNS lookup on its own thread, so that lookups don't wait for each other. Lookups beyond the limit fail
/// immediately.
final class HostResolver {
    /// The result of querying the host's name servers for DNS records.
    enum RecordsResult: Sendable {
        /// The name server's complete response message.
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

    /// Creates a resolver that runs at most `runningMaximum` lookups at a time.
    ///
    /// - Parameters:
    ///   - timeout: limits each lookup, because libc waits indefinitely for a TCP response, and later queries for that name would
    ///     wait too.
    ///   - onRefusal: called for each lookup that fails because no thread is available.
    init(
        loop: any EventLoop, runningMaximum: Int = 1, timeout: TimeAmount = .seconds(30),
        onRefusal: @escaping () -> Void = {}
    ) {
        self.loop = loop
        self.runningMaximum = runningMaximum
        self.timeout = timeout
        self.onRefusal = onRefusal
    }

    /// Resolves `host` to IPv4 addresses, and calls `completion` on the event loop.
    func lookUp(_ host: String, usesSearchList: Bool = true, completion: @escaping (DNSLookupResult) -> Void)
    {
        runOnThread(
            { HostResolver.resolveAddresses(of: host, usesSearchList) }, failureResult: .failure, completion)
    }

    /// Performs a reverse lookup of `address`, provided that the kernel's routes place it in one of `scopes`.
    func reverseLookUp(
        _ address: IPAddress, name: String, type: UInt16, allowedScopes scopes: Set<AddressScope>,
        completion: @escaping (RecordsResult) -> Void
    ) {
        runOnThread(
            { HostResolver.blockingReverseLookUp(of: address, name, type, scopes) }, failureResult: .failure,
            completion)
    }

    func queryRecords(of name: String, type: UInt16, completion: @escaping (RecordsResult) -> Void) {
        runOnThread(
            { HostResolver.blockingQueryRecords(of: name, type) }, failureResult: .failure, completion)
    }

    func runOnThread<CommandOutput: Sendable>(
        _ question: @escaping @Sendable () -> CommandOutput, failureResult failure: CommandOutput,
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
        // Report the failure later, because the sidecar's I/O driver may be in the middle of performing actions for its state machine.
        loop.execute { finish(failure) }
    }

    // MARK: Lookup threads

    /// Runs `body` on a new detached thread. Returns false if the thread can't be created.
    private static func startThread(_ body: @escaping @Sendable () -> Void) -> Bool {
        // Use a large stack to save memory. glibc caches up to 40 MiB of exited threads' stacks, and each cached stack keeps some
        // pages resident. The larger the stacks, the fewer fit into that cache.
        (try? SystemIO.startThread(named: "resolver", stackBytes: 1 << 20, body)) != nil
    }

    private static var hostsFile: HostsFile {
        HostsFile(FileBytes.read("/etc/hosts", limit: Limits.smallFileBytesMaximum) ?? [])
    }

    private static func resolveAddresses(of host: String, _ usesSearchList: Bool) -> DNSLookupResult {
        // A trailing dot disables the search list, but also stops libc from finding the name in /etc/hosts. So add no dot to a
        // name that is listed there.
        DNSLookupResult(resolving: usesSearchList || hostsFile.contains(host) ? host : host + ".")
    }

    private static func blockingReverseLookUp(
        of address: IPAddress, _ name: String, _ type: UInt16, _ scopes: Set<AddressScope>
    ) -> RecordsResult {
        guard let scope = scope(of: address) else { return .failure }
        guard scopes.contains(scope) else { return .noSuchName }
        if type == DNSQuestion.Kind.ptr.rawValue, let known = hostsFile.name(of: address) {
            return .hostName(known)
        }
        return blockingQueryRecords(of: name, type)
    }

    /// Asks the kernel whether `address` is on this host, on a local link or elsewhere, without sending any packet. Returns nil
    /// on failure.
    private static func scope(of address: IPAddress) -> AddressScope? {
        guard let number = address.v4 else { return .elsewhere }
        switch mesh_address_place(number.bigEndian) {
        case Int32(MESH_PLACE_HOST): return .host
        case Int32(MESH_PLACE_LINK): return .link
        case Int32(MESH_PLACE_ELSEWHERE): return .elsewhere
        default: return nil
        }
    }

    private static func blockingQueryRecords(of name: String, _ type: UInt16) -> RecordsResult {
        // Leave the buffer uninitialized, so that its pages use no memory while the lookup waits.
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
