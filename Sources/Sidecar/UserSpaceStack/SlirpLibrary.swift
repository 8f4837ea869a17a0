import CSlirp
import Glibc
import Workloads

/// libslirp's functions, loaded with dlopen. Only the user-space stack loads them, because libslirp and glib would add a
/// millisecond to every sidecar's startup.
struct SlirpLibrary {
    typealias Context = UnsafeMutableRawPointer?

    let new: @convention(c) (UnsafePointer<SlirpConfig>, UnsafePointer<SlirpCb>, Context) -> OpaquePointer?
    let input: @convention(c) (OpaquePointer, UnsafeRawPointer?, Int32) -> Void
    let addUnix:
        @convention(c) (OpaquePointer, UnsafePointer<CChar>, UnsafeMutablePointer<in_addr>, Int32) -> Int32
    let fillPolls:
        @convention(c) (OpaquePointer, UnsafeMutablePointer<UInt32>, SlirpAddPollCb, Context) -> Void
    let poll: @convention(c) (OpaquePointer, Int32, SlirpGetREventsCb, Context) -> Void

    struct LoadError: Error, CustomStringConvertible {
        let description = dlerror().map { String(cString: $0) } ?? StackProcessConstants.library
    }

    /// Loads libslirp. Must be called before entering the sandbox, while the host's files are still visible.
    init() throws(LoadError) {
        guard let library = dlopen(StackProcessConstants.library, RTLD_NOW) else { throw LoadError() }
        func loadSymbol<Function>(_ name: String) throws(LoadError) -> Function {
            guard let address = dlsym(library, name) else { throw LoadError() }
            return unsafeBitCast(address, to: Function.self)
        }
        new = try loadSymbol("slirp_new")
        input = try loadSymbol("slirp_input")
        addUnix = try loadSymbol("slirp_add_unix")
        fillPolls = try loadSymbol("slirp_pollfds_fill")
        poll = try loadSymbol("slirp_pollfds_poll")
    }
}
