import CLinuxShims
import Glibc

/// The result of trying each namespace setup step that the launcher needs: 0, an errno, or nil if an earlier failure prevented
/// the attempt.
struct NamespaceProbe: Equatable {
    /// The result of creating user, mount, network and PID namespaces together.
    var namespaces: Int32?
    /// The result of mapping the user's own id into the new user namespace.
    var maps: Int32?
    /// The result of creating a veth pair in the new network namespace.
    var veth: Int32?
    /// The result of creating a TAP device in the new network namespace.
    var tap: Int32?
    /// The result of mounting /proc for the new PID namespace.
    var proc: Int32?

    /// Tries all steps in a child process, whose exit undoes them.
    static func run() -> NamespaceProbe {
        var found = mesh_namespace_probe()
        guard mesh_probe_namespaces(&found) == 0 else { return NamespaceProbe(namespaces: errno) }
        func resultUnlessSkipped(_ code: Int32) -> Int32? { code < 0 ? nil : code }
        return NamespaceProbe(
            namespaces: resultUnlessSkipped(found.namespaces), maps: resultUnlessSkipped(found.maps),
            veth: resultUnlessSkipped(found.veth),
            tap: resultUnlessSkipped(found.tap),
            proc: resultUnlessSkipped(found.proc))
    }
}
