import CLinuxShims
import Glibc

/// The kernel's result for each step of the launcher: 0, an errno, or nil where an earlier failure left it untried.
struct NamespaceProbe: Equatable {
    /// User, mount, network and process-id namespaces, made together.
    var namespaces: Int32?
    /// The user's own id, mapped into them.
    var maps: Int32?
    /// A veth pair in the new network namespace.
    var veth: Int32?
    /// A TAP device there.
    var tap: Int32?
    /// /proc of the new process-id namespace.
    var proc: Int32?

    /// Tries all steps in a child process, whose exit undoes them.
    static func run() -> NamespaceProbe {
        var found = mesh_namespace_probe()
        guard mesh_probe_namespaces(&found) == 0 else { return NamespaceProbe(namespaces: errno) }
        func result(_ code: Int32) -> Int32? { code < 0 ? nil : code }
        return NamespaceProbe(
            namespaces: result(found.namespaces), maps: result(found.maps), veth: result(found.veth),
            tap: result(found.tap),
            proc: result(found.proc))
    }
}
